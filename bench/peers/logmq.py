"""LogMQ as it is installed, `sync=always`."""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import httpx2
from tests.support.exposition import Exposition

import logmq
from bench.peers.peer import TOPIC
from bench.peers.process import ServerProcess, free_port
from logmq.client.address import Address
from logmq.client.blocking import Client
from logmq.load.text import TextConsume, TextProduce

PASSWORD = "correct-horse"
_HEADER_SIZE = 4


def add_users(directory: Path, name: str) -> None:
    """Create this user and the superuser root for the broker that will start in `directory`."""
    for user in (["root", "--superuser"], [name]):
        command = [sys.executable, "-m", "logmq", "user", "add", *user, "--data-dir", str(directory / "logmq")]
        subprocess.run([*command, "--password-file", "-"], input=PASSWORD, text=True, check=True, capture_output=True)


class LogMQServer(ServerProcess):
    """A LogMQ broker that runs."""

    def __init__(
        self,
        directory: Path,
        flags: Sequence[str] = (),
        program: Sequence[str] = ("logmq",),
        port: int | None = None,
    ) -> None:
        """Start it on `directory`. `program` is the module to run, with its arguments. Raises: RuntimeError."""
        address = Address("127.0.0.1", port or free_port())
        self.directory = directory / "logmq"
        command = [sys.executable, "-m", *program, "serve", "--port", str(address.port)]
        command += ["--data-dir", str(self.directory), "--sync", "always", *flags]
        super().__init__(command, address, directory / "logmq.out")

    def client(self) -> Client:
        """A connection for questions."""
        return Client(self.address)

    def metric(self, name: str, **labels: str) -> float:
        """The sum of a metric's series."""
        return Exposition(self.get("/metrics").text).total(name, **labels)

    def get(self, path: str) -> httpx2.Response:
        """The answer to an HTTP request."""
        return httpx2.get(f"http://{self.address.host}:{self.address.port}{path}", timeout=60, trust_env=False)

    def produce(self, size: int) -> TextProduce:
        """PRODUCE."""
        return TextProduce(TOPIC, size)

    def stored_count(self, size: int) -> int:
        """By its high watermark; the segments' files have to agree to the byte."""
        end = self._end()
        length = sum(file.stat().st_size for file in self.directory.glob(f"{TOPIC}*.log"))
        if end != length or end % (_HEADER_SIZE + size):
            raise RuntimeError(f"the log ends at {end}, its files hold {length} bytes")
        return end // (_HEADER_SIZE + size)

    def _end(self) -> int:
        with self.client() as client:
            return client.describe(TOPIC).partitions[0].high_watermark

    def read_many(self, size: int, batch: int) -> TextConsume:
        """CONSUME with a count."""
        return TextConsume(TOPIC, size, 0, self._end(), _HEADER_SIZE + size).by(batch)


class LogMQ:
    """LogMQ, this checkout."""

    name = "LogMQ"

    def version(self) -> str:
        """The package's version."""
        return logmq.__version__

    @contextmanager
    def start(self, directory: Path) -> Iterator[LogMQServer]:
        """Start it on an empty directory."""
        with LogMQServer(directory) as server:
            yield server
