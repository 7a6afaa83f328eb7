"""etcd and an S3 server as processes of their own, for tests; both are real, neither is ours."""

import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.support.certificates import Authority, Pair
from tests.support.ports import free_ports
from tests.support.waiting import attempts


class Process:
    """A server that a test started."""

    def __init__(self, command: Sequence[str], directory: Path, port: int, host: str = "127.0.0.1") -> None:
        self._command = command
        self._directory = directory
        self._place = (host, port)
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start it and wait until it takes connections."""
        self.launch()
        self.await_port()

    def launch(self) -> None:
        """Start it."""
        self._directory.mkdir(parents=True, exist_ok=True)
        with (self._directory / "output").open("ab") as output:
            self._process = subprocess.Popen(self._command, cwd=self._directory, stdout=output, stderr=output)

    def await_port(self) -> None:
        """Wait until it takes connections."""
        assert self._process is not None

        def failure() -> str:
            return f"{self._command[0]} did not start: {(self._directory / 'output').read_bytes()[-2000:]!r}"

        for _ in attempts(50, pause_s=0.05, failure=failure):
            assert self._process.poll() is None, failure()
            with suppress(OSError):
                socket.create_connection(self._place, 1).close()
                return

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def signal(self, number: int) -> None:
        """Send it a signal."""
        assert self._process is not None
        self._process.send_signal(number)

    def freeze(self) -> None:
        """SIGSTOP, and wait until all its threads have stopped, which may take a while on a busy machine."""
        assert self._process is not None
        self.signal(signal.SIGSTOP)
        os.waitpid(self._process.pid, os.WUNTRACED)

    def kill(self) -> None:
        """kill -9."""
        self.signal(signal.SIGKILL)
        assert self._process is not None
        self._process.wait()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.kill()


class Etcd(Process):
    """One etcd node."""

    def __init__(self, directory: Path, *flags: str, tls: tuple[Authority, Pair] | None = None) -> None:
        """With `tls` it takes no client without a certificate of that authority; the pair is its own."""
        client, peer = free_ports(2)
        self.address = f"127.0.0.1:{client}"
        url = f"http{'' if tls is None else 's'}://{self.address}"
        command = [
            "etcd", "--data-dir", str(directory / "data"),
            "--listen-client-urls", url, "--advertise-client-urls", url,
            "--listen-peer-urls", f"http://127.0.0.1:{peer}", "--initial-advertise-peer-urls",
            f"http://127.0.0.1:{peer}", "--initial-cluster", f"default=http://127.0.0.1:{peer}", *flags,
        ]  # fmt: skip
        if tls is not None:
            authority, own = tls
            command += ["--cert-file", str(own.certificate), "--key-file", str(own.key)]
            command += ["--trusted-ca-file", str(authority.file), "--client-cert-auth"]
        super().__init__(command, directory, client)

    def call(self, path: str, **body: object) -> dict[str, Any]:
        """Ask its HTTP gateway, which has every call of its API: `call("maintenance/status")`."""
        return call_etcd(self.address, path, timeout_s=60, **body)


def call_etcd(address: str, path: str, *, timeout_s: float = 10, **body: object) -> dict[str, Any]:
    """Ask the HTTP gateway of an etcd. Raises: OSError: it does not answer, or refuses."""
    request = Request(f"http://{address}/v3/{path}", json.dumps(body).encode())
    try:
        with urlopen(request, timeout=timeout_s) as answer:
            found: dict[str, Any] = json.load(answer)
    except HTTPError as error:
        error.close()
        raise
    return found


class Seaweed(Process):
    """SeaweedFS as an S3 server."""

    ACCESS = "test"

    def __init__(self, directory: Path, volume_size_mb: int = 64) -> None:
        """`volume_size_mb`: four volumes of this size are all that it holds."""
        ports = free_ports(10)
        self.endpoint = f"http://127.0.0.1:{ports[6]}"
        directory.mkdir(parents=True)
        identity = {
            "name": "test",
            "credentials": [{"accessKey": self.ACCESS, "secretKey": self.ACCESS}],
            "actions": ["Admin", "Read", "Write", "List"],
        }
        reader = {
            "name": "reader",
            "credentials": [{"accessKey": "reader", "secretKey": "reader"}],
            "actions": ["Read", "List"],
        }
        (directory / "s3.json").write_text(json.dumps({"identities": [identity, reader]}))
        names = [f"{role}.port{grpc}" for role in ("master", "volume", "filer", "s3") for grpc in ("", ".grpc")]
        usage = subprocess.run(["weed", "server", "-h"], capture_output=True, text=True, check=False).stderr
        names += [name for name in ("s3.port.iceberg", "s3.port.lance") if name in usage]  # only newer releases
        command = [
            "weed", "server", f"-dir={directory}", "-s3", f"-s3.config={directory / 's3.json'}", "-filer",
            "-master.telemetry=false", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-volume.max=4",
            f"-master.volumeSizeLimitMB={volume_size_mb}",
            *(f"-{name}={port}" for name, port in zip(names, ports, strict=False)),
        ]  # fmt: skip
        super().__init__(command, directory, ports[6])

    def await_ready(self) -> None:
        """The port answers before the bucket can be written to: some seconds."""
        import obstore  # noqa: PLC0415
        from obstore.store import S3Store  # noqa: PLC0415

        store = S3Store(
            "test", endpoint=self.endpoint, access_key_id=self.ACCESS, secret_access_key=self.ACCESS,
            region="us-east-1", client_options={"allow_http": True, "timeout": "2s"}, retry_config={"max_retries": 0},
        )  # fmt: skip
        errors = []
        for _ in attempts(60, pause_s=0.2, failure=lambda: errors[-1]):
            try:
                # The first writes can succeed while further volumes are being created, which holds up later ones.
                for _ in range(20):
                    obstore.put(store, "ready", b"?", use_multipart=False)
                    time.sleep(0.05)
                return
            except Exception as error:
                errors.append(error)

    @property
    def variables(self) -> dict[str, str]:
        """What a client needs in its environment."""
        return {
            "AWS_ENDPOINT": self.endpoint,
            "AWS_ACCESS_KEY_ID": self.ACCESS,
            "AWS_SECRET_ACCESS_KEY": self.ACCESS,
            "AWS_REGION": "us-east-1",
        }
