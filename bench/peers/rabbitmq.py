"""RabbitMQ as one node on the loopback interface. Its quorum queues sync their log before they act on a change."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.peers.process import ServerProcess, free_port
from logmq.client.address import Address

_HOME = Path("/usr/lib/rabbitmq")
_HOST = "127.0.0.1"


class RabbitMQ:
    """Debian's rabbitmq-server."""

    name = "RabbitMQ quorum queue"

    def version(self) -> str:
        """As the name of its directory has it."""
        for directory in _HOME.glob("lib/rabbitmq_server-*"):
            return directory.name.partition("-")[2]
        raise FileNotFoundError("RabbitMQ is not installed: apt-get install rabbitmq-server")

    @contextmanager
    def start(self, directory: Path) -> Iterator[ServerProcess]:
        """Start it on an empty directory, with a port mapper of its own."""
        mapper, address = Address(_HOST, free_port()), Address(_HOST, free_port())
        variables = {
            "HOME": directory,
            "ERL_EPMD_ADDRESS": _HOST,
            "ERL_EPMD_PORT": mapper.port,
            "RABBITMQ_NODENAME": "bench@localhost",
            "RABBITMQ_NODE_IP_ADDRESS": _HOST,
            "RABBITMQ_NODE_PORT": address.port,
            "RABBITMQ_DIST_PORT": free_port(),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
            "RABBITMQ_MNESIA_BASE": directory / "rabbitmq",
            "RABBITMQ_LOG_BASE": directory,
            "RABBITMQ_ENABLED_PLUGINS_FILE": directory / "plugins",
        }
        command = ["env", *[f"{name}={value}" for name, value in variables.items()], str(_HOME / "bin/rabbitmq-server")]
        with (
            ServerProcess(["epmd", "-address", _HOST, "-port", str(mapper.port)], mapper, directory / "epmd.out"),
            ServerProcess(command, address, directory / "rabbitmq.out") as server,
        ):
            yield server
