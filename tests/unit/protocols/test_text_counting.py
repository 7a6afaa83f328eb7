"""The metrics of the text protocol's requests."""

from tests.unit.protocols.text_broker import start_broker
from tests.unit.protocols.text_session import REQUESTS, Session, connect

from logmq.broker.broker import BrokerCore
from logmq.errors import Damaged, DiskFull
from logmq.protocols.text.commands import COMMANDS
from logmq.protocols.text.requests import Blank


def counts(broker: BrokerCore) -> dict[str, int]:
    """Requests by command."""
    return {kind: requests.count for kind, requests in broker.metrics.text.items()}


def errors(broker: BrokerCore) -> dict[tuple[str, str], int]:
    """Errors by command and code."""
    counted = broker.metrics.text.items()
    return {(kind, code): count for kind, requests in counted for code, count in requests.errors.items()}


def test_every_request_names_its_command() -> None:
    """Requests are counted by command, so a client cannot create new labels; blank lines are not counted."""
    counted = {each.command for each in REQUESTS - {Blank}}
    assert counted - {"INVALID"} == {name.decode() for name in COMMANDS} - {"WRITE"}


async def test_each_line_counts() -> None:
    """Each line counts as a request, however many arrive at once."""
    session = await connect()
    await session.say(b"PRODUCE t a\n" * 300 + b"\nPRODUCE u b\nPRODUCE t c\nWRITE t 3\nabc\n")
    await session.say(b"CONSUME t 0\n" * 40 + b"CONSUME t latest\nCONSUME t 0 2\nPING\nTOPICS\n")
    assert counts(session.broker) == {"PRODUCE": 303, "CONSUME": 42, "PING": 1, "TOPICS": 1}
    assert errors(session.broker) == {}


async def test_each_error_line_counts() -> None:
    """Errors are counted by command and code for each line, in runs of lines, too."""
    broker = await start_broker()
    session = Session(broker)
    await session.say(b"PRODUCE t a\nPRODUCE t/7 ERR\nPRODUCE t/7 x\nPRODUCE t b\n")
    broker.store.append_error = DiskFull("no space")
    await session.say(b"PRODUCE t a\nPRODUCE t b\n")
    broker.store.read_errors[0] = Damaged("t/0", 0, 5)
    await session.say(b"CONSUME t 0\nCONSUME nothing 0\nCONSUME t 0 5\nWHAT\nDROP nothing\nFOLLOW nothing 0\n")
    assert errors(broker) == {
        ("PRODUCE", "UNKNOWN_PARTITION"): 2,
        ("PRODUCE", "DISK_FULL"): 2,
        ("CONSUME", "DAMAGED"): 2,
        ("CONSUME", "UNKNOWN_TOPIC"): 1,
        ("INVALID", "UNKNOWN_COMMAND"): 1,
        ("DROP", "UNKNOWN_TOPIC"): 1,
        ("FOLLOW", "UNKNOWN_TOPIC"): 1,
    }
    assert counts(broker)["PRODUCE"] == 6
