"""The clients that the scenarios run with: how to start a driver for each, and what its library cannot do.

What no package of Python brings (.ci/kafka-clients installs it) lies in $KAFKA_CLIENTS_DIR.
"""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.integration.kafka.driver import Driver
from tests.needs import KAFKA_CLIENTS

DRIVERS = Path(__file__).parent / "drivers"
NODE_MODULES = KAFKA_CLIENTS / "node" / "node_modules"
JARS = KAFKA_CLIENTS / "java"

NO_VARIABLES: Mapping[str, str] = {}
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


@dataclass(frozen=True, slots=True)
class Client:
    """A client library. `codecs` are those it can write; `lacks` are the abilities that a scenario may ask for:

    `null-header`: headers without a value; `times`: timestamps of the sender's choice; `admin`: topics; `group-delete`;
    `new-protocol`: groups by KIP-848; `static`: members with an instance id; `offsets`: told by produce;
    `live-producer`: a client that lives on while its broker is away; `transactions`.
    """

    name: str
    command: tuple[str, ...]
    needs: tuple[str, ...] = ()
    codecs: tuple[str, ...] = CODECS
    lacks: frozenset[str] = frozenset()
    slow: bool = False
    """Its process takes seconds to start: runs with the long tests."""
    variables: dict[str, str] = field(default_factory=dict)

    def start(self, port: int, variables: Mapping[str, str] = NO_VARIABLES) -> Driver:
        """A driver that knows the broker's port, and how to log in if `variables` say so."""
        return Driver(self.command, port, {**self.variables, **variables})

    @property
    def marks(self) -> list[pytest.MarkDecorator]:
        """The marks of a test that runs this client."""
        marks = [pytest.mark.needs(*self.needs)] if self.needs else []
        if self.slow:
            marks.append(pytest.mark.long)
        elif self.name != "confluent-kafka":
            marks.append(pytest.mark.release)
        return marks

    def skip_without(self, *abilities: str) -> None:
        """Skip the running test if the library cannot do what it is about."""
        for ability in abilities:
            if ability in self.lacks:
                pytest.skip("the Kafka client library lacks the feature")


def _python(module: str) -> tuple[str, ...]:
    return (sys.executable, "-m", f"tests.integration.kafka.drivers.{module}")


CLIENTS: tuple[Client, ...] = (
    Client("confluent-kafka", _python("confluent_driver")),
    Client(
        "aiokafka",
        _python("aiokafka_driver"),
        lacks=frozenset({"new-protocol", "group-delete"}),
    ),
    Client(
        "kafka-python",
        _python("kafka_python_driver"),
        codecs=tuple(codec for codec in CODECS if codec != "lz4" or find_spec("lz4")),  # Python 3.15 lacks the package
        lacks=frozenset({"new-protocol", "null-header"}),
    ),
    Client(
        "kcat",
        _python("kcat_driver"),
        needs=("kcat",),
        lacks=frozenset(
            {
                "null-header",
                "times",
                "admin",
                "new-protocol",
                "offsets",
                "group-delete",
                "live-producer",
                "transactions",
            }
        ),
    ),
    Client(
        "kafkajs",
        ("node", str(DRIVERS / "kafkajs_driver.cjs")),
        needs=("kafkajs",),
        codecs=("none", "gzip"),  # the others are packages by others, partly unkept
        lacks=frozenset({"null-header", "new-protocol", "static"}),
        variables={"NODE_PATH": str(NODE_MODULES), "KAFKAJS_NO_PARTITIONER_WARNING": "1"},
    ),
    Client(
        "java",
        ("java", "-XX:TieredStopAtLevel=1", "-cp", f"{JARS}/*", str(DRIVERS / "JavaDriver.java")),
        needs=("java-jars",),
        slow=True,
    ),
)


def every_client() -> list[object]:
    """All clients as parameters of a test or fixture."""
    return [pytest.param(client, id=client.name, marks=client.marks) for client in CLIENTS]
