"""A broker for each file of scenarios, and each client in turn."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.clients import Client, every_client
from tests.integration.kafka.driver import Driver
from tests.integration.kafka.secured import Way, opened


@pytest.fixture(scope="module", params=every_client())
def client_kind(request: pytest.FixtureRequest) -> Client:
    """Each client library in turn."""
    kind: Client = request.param
    return kind


WITH_LOGIN = {"test_admin", "test_groups", "test_partitions", "test_produce_and_fetch"}
"""Files whose scenarios run once more, in the long run, where clients must log in."""


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Let those scenarios run both ways."""
    if metafunc.module.__name__.rpartition(".")[2] in WITH_LOGIN and "broker" in metafunc.fixturenames:
        login = Way("SASL_SSL", "SCRAM-SHA-512")
        ways = [pytest.param(None, id="open"), pytest.param(login, id=str(login), marks=pytest.mark.long)]
        metafunc.parametrize("way", ways, indirect=True, scope="module")


@pytest.fixture(scope="module")
def way(request: pytest.FixtureRequest) -> Way | None:
    """How clients log in; None where nobody has to."""
    found: Way | None = getattr(request, "param", None)
    return found


@pytest.fixture(scope="module")
def broker(way: Way | None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """One broker with default settings for all tests of a file, or one that wants to know its clients."""
    with opened(way, tmp_path_factory.mktemp("broker")) as broker:
        yield broker


@pytest.fixture(scope="module")
def login(way: Way | None, broker: BrokerProcess) -> Mapping[str, str]:
    """What drivers have to know to be let in."""
    return {} if way is None else way.variables(broker.data_dir)


@pytest.fixture(scope="module")
def kafka(client_kind: Client, broker: BrokerProcess, login: Mapping[str, str]) -> Iterator[Driver]:
    """One driver of that library, connected to the file's broker."""
    with client_kind.start(broker.port, login) as driver:
        yield driver


@pytest.fixture
def topic_name(topic: bytes) -> str:
    """A topic that no other test uses, as Kafka clients take it."""
    return topic.decode()


@pytest.fixture
def start(client_kind: Client, broker: BrokerProcess, login: Mapping[str, str]) -> Iterator[Callable[[], Driver]]:
    """Starts further drivers of that library; they end with the test."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(client_kind.start(broker.port, login))
