"""The brokers of the campaign, as an operator sees them: a single broker with a backup, or a cluster.

Clients reach each broker only through its relay, whose address the broker advertises. The operator uses the brokers'
own ports, and so can look and write while the clients are cut off.
"""

import asyncio
import shutil
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Self
from uuid import uuid4

import httpx2
from tests.faults.campaign import free_port
from tests.faults.small_disk import small_disk
from tests.integration.broker import MIB, BrokerProcess, logmq, run
from tests.integration.cluster.processes import Etcd
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.support.waiting import until

from logmq.storage.cluster.inspection import look

USER, PASSWORD = "app", "correct-horse"
"""The login of all clients."""
QUOTA = {"produce": 2_000_000, "fetch": 4_000_000}
"""Bytes per second. Clients reach it when they catch up after a fault."""
PATIENCE_S = 120.0
"""For any one wait. An idle machine needs a second or two."""
RETRY_STATUSES = {429, 503, 507}

_OPERATOR = "root"
_FLAGS = (
    "--authentication=required",
    "--auto-create-topics=false",
    "--checkpoint-interval-ms=1s",
    "--retention-check-interval-ms=500ms",
    "--consumer-heartbeat-interval-ms=200ms",
)


@dataclass
class Node:
    """The place of one broker, which keeps its port and its relay through all restarts."""

    port: int
    relay: TcpProxy
    process: BrokerProcess | None = None
    """None while it is down on purpose."""


class Deployment:
    """Runs during a `with` block."""

    may_refuse_writes = False
    """Whether its faults make brokers refuse Kafka's producers for a while."""

    def __init__(
        self,
        directory: Path,
        data_dir: Path,
        storage: str,
        node_count: int,
        flags: Sequence[str],
        variables: Mapping[str, str] | None = None,
    ) -> None:
        """`storage` is the flag that says where the users are stored; `variables` are for the brokers' environment."""
        self.directory = directory
        self.data_dir = data_dir
        self._flags = [storage, *flags]
        self.crashes_s: list[float] = []
        """When a broker that may forget its latest locks was killed."""
        self.wait_max_s = PATIENCE_S
        self._storage = storage
        self._variables = variables
        self._started: list[BrokerProcess] = []
        self._stack = ExitStack()
        ports = [free_port(Random()) for _ in range(node_count)]
        self.nodes = [Node(port, self._stack.enter_context(TcpProxy(f"127.0.0.1:{port}"))) for port in ports]
        self._http = self._stack.enter_context(http_client(_OPERATOR))

    def __enter__(self) -> Self:
        with self._stack:
            self._add_operator()
            self.start(*self.nodes)
            self._add_user()
            self._stack = self._stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _add_operator(self) -> None:
        password = self.directory / "password"
        password.write_text(PASSWORD)
        command = ["user", "add", _OPERATOR, "--superuser", self._storage, f"--password-file={password}"]
        code, words = run([sys.executable, "-m", "logmq", *command])
        assert code == 0, words

    def _add_user(self) -> None:
        self.call("POST", "/users", {"user": USER, "password": PASSWORD})
        rule = {"permission": "allow", "principal": f"User:{USER}", "operation": "all", "resource_name": "*"}
        types = ("topic", "group", "transactional_id")
        self.call("POST", "/acls", {"rules": [rule | {"resource_type": one} for one in types]})
        self.call("PUT", f"/quotas/users/{USER}", QUOTA)
        for node in self.nodes:  # each broker of a cluster learns of these by itself
            url = f"http://127.0.0.1:{node.port}/acls"
            self.until(lambda url=url: len(self._http.get(url).json()["rules"]) == len(types), "the access rules")

    # -- processes ---------------------------------------------------------------------------------------------------

    def start(self, *nodes: Node, flags: Sequence[str] = ()) -> None:
        """Start brokers, and wait until they are ready."""
        for node in nodes:
            place = (f"--port={node.port}", f"--advertise={node.relay.address}")
            node.process = BrokerProcess(
                self.data_dir, *_FLAGS, *self._flags, *place, *flags, variables=self._variables, await_ready=False
            )
            self._started.append(node.process)
            self._stack.callback(node.process.kill)
        for node in nodes:
            node.process.await_ready()

    def kill(self, node: Node) -> None:
        """kill -9."""
        process, node.process = node.process, None
        process.kill()

    def stop(self, node: Node) -> None:
        """Stop a broker with SIGTERM. Raises: AssertionError unless it exits cleanly."""
        process, node.process = node.process, None
        process.stop()

    def supervise(self) -> None:
        """Check that no broker has exited. One that loses its lease rejoins by itself. Raises: AssertionError."""
        for node in self.nodes:
            if (process := node.process) is not None:
                assert process.is_running(), f"a broker exited with {process.wait()}:\n{process.output.text[-3000:]}"

    def logged_bugs(self) -> list[str]:
        """The log entries with a traceback or a refused read, of all brokers that ever ran."""
        lines = [line for process in self._started for line in process.output.text.splitlines()]
        return [f"a broker logged {line}" for line in lines if "Traceback" in line or "report this bug" in line]

    def verify(self) -> None:
        """Stop the brokers, and check what they have stored. Raises: AssertionError."""
        raise NotImplementedError

    # -- the operator's calls ----------------------------------------------------------------------------------------

    def until(self, condition: Callable[[], Any], what: str | Callable[[], str]) -> Any:
        """Wait until `condition` returns something true, and return that. Raises: AssertionError."""

        def check() -> Any:
            if not (result := condition()):
                self.supervise()
            return result

        return until(
            check, self.wait_max_s, failure=lambda: f"timed out waiting for {what() if callable(what) else what}"
        )

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Make an HTTP request as a superuser, again if it has to be retried. Returns the JSON of the response."""
        is_repeat = False

        def attempt() -> httpx2.Response | None:
            nonlocal is_repeat
            port = next((node.port for node in self.nodes if node.process is not None), None)
            assert port is not None, f"{method} {path}: no broker is running"
            with suppress(httpx2.TransportError):
                response = self._http.request(method, f"http://127.0.0.1:{port}{path}", json=body)
                if response.status_code not in RETRY_STATUSES:
                    return response
            is_repeat = True
            return None

        response = self.until(attempt, f"{method} {path}")
        if is_repeat and not response.is_success and response.json()["code"].endswith("_EXISTS"):
            return None  # an earlier attempt has created it
        assert response.is_success, f"{method} {path}: {response.text}"
        return response.json() if response.content else None

    def create_topic(self, name: str, partition_count: int, settings: Mapping[str, str] | None = None) -> None:
        """Create a topic of the format `batch`."""
        self.call("POST", "/topics", {"name": name, "partitions": partition_count, "settings": settings or {}})


class SingleBroker(Deployment):
    """One broker with a continuous backup in a directory."""

    def __init__(
        self, directory: Path, *flags: str, disk: Path | None = None, variables: Mapping[str, str] | None = None
    ) -> None:
        """The data is on `disk`, if a test has mounted one."""
        data_dir, self.backup_dir = (disk or directory) / "data", directory / "backup"
        self.backup_dir.mkdir()
        own = (f"--backup={self.backup_dir}", "--backup-interval-ms=200ms", "--journal-file-size-bytes=8MiB")
        super().__init__(directory, data_dir, f"--data-dir={data_dir}", 1, [*own, *flags], variables)

    def kill(self, node: Node) -> None:
        super().kill(node)
        self.crashes_s.append(time.monotonic())

    def empty_backup(self) -> None:
        """Has the effect of giving the backup a new path."""
        shutil.rmtree(self.backup_dir)
        self.backup_dir.mkdir()
        (self.backup_dir / ".logmq").touch()  # or the broker takes the volume to be unmounted

    def await_backup(self) -> None:
        """Wait until the backup has everything that was stored before this call."""
        began_s = time.monotonic()

        def is_backed_up() -> bool:
            waited_s = time.monotonic() - began_s
            status = self.call("GET", "/backup")
            return status["state"] == "ok" and status["lag_s"] <= waited_s

        self.until(is_backed_up, lambda: f"the backup: {self.call('GET', '/backup')}")

    def verify(self) -> None:
        self.await_backup()
        self.stop(self.nodes[0])
        for command in (["verify", f"--data-dir={self.data_dir}"], ["backup", "verify", f"--from={self.backup_dir}"]):
            code, words = logmq(*command)
            assert code == 0, words


class BrokerOnSmallDisk(SingleBroker):
    """A single broker whose disk can be filled. Needs the right to mount."""

    may_refuse_writes = True

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, disk=directory / "disk")
        self._stack.enter_context(small_disk(directory / "disk", 128 * MIB))


class Cluster(Deployment):
    """Three brokers, whose object store is a directory. They also reach each other through the relays."""

    may_refuse_writes = True

    def __init__(self, directory: Path, etcd: Etcd) -> None:
        """For faults that replace its data, `etcd` must have its files in the subdirectory of that name."""
        self.etcd = etcd
        self.etcd_dir = directory / "etcd" / "data"
        self.objects_dir = directory / "objects"
        self._url = f"etcd://{etcd.address}/{uuid4().hex}"
        self._objects = f"--objects=file://{self.objects_dir}"
        super().__init__(directory, directory / "unused", f"--cluster={self._url}", 3, [self._objects])

    def is_member(self, node: Node) -> bool:
        """Whether etcd still has the lease of this broker."""
        return node.relay.address in {broker.address for broker in asyncio.run(look(self._url)).brokers}

    def verify(self) -> None:
        for node in self.nodes:
            self.stop(node)
        self.command("verify")

    def command(self, *arguments: str) -> None:
        """Run a command of `logmq cluster`. Raises: AssertionError."""
        objects = [] if arguments[0] == "confirm" else [self._objects]
        code, words = logmq("cluster", *arguments, f"--cluster={self._url}", *objects)
        assert code == 0, words


def http_client(user: str) -> httpx2.Client:
    """Its timeout is longer than a cluster lets a request wait for a leader."""
    return httpx2.Client(auth=(user, PASSWORD), timeout=30, trust_env=False, verify=False)
