"""Who did what, in lines."""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field

import pytest
from tests.support.clocks import MovedClock

from logmq.diagnostics.metrics import AuditMetrics
from logmq.limits import AUDIT_REFUSALS_A_SECOND, AUDIT_REFUSALS_AT_ONCE
from logmq.security.audit import Audit
from logmq.wire.principals import ANONYMOUS, Principal


@dataclass(frozen=True)
class Client:
    principal: Principal = ANONYMOUS
    client_address: str = "10.0.0.7"
    protocol: str = "http"


@dataclass
class Desk:
    """An audit log with its surroundings in the test's hands."""

    clock: MovedClock = field(default_factory=MovedClock)
    metrics: AuditMetrics = field(default_factory=AuditMetrics)
    later: list[Callable[[], None]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.audit = Audit(self.metrics, self.clock, lambda _, callback: self.later.append(callback))


@pytest.fixture
def desk(caplog: pytest.LogCaptureFixture) -> Desk:
    caplog.set_level(logging.INFO, "logmq.audit")
    return Desk()


def facts(record: logging.LogRecord) -> dict[str, object]:
    names = ("outcome", "principal", "address", "protocol", "target", "reason", "count")
    return {name: vars(record)[name] for name in names if name in vars(record)}


def test_a_change_logs_principal_address_and_target(desk: Desk, caplog: pytest.LogCaptureFixture) -> None:
    """One line, its facts as fields."""
    desk.audit.done(Client(Principal("alice")), "topic.create", "orders")
    (record,) = caplog.records
    assert (record.name, record.getMessage()) == ("logmq.audit", "topic.create")
    assert facts(record) == {
        "outcome": "done",
        "principal": "User:alice",
        "address": "10.0.0.7",
        "protocol": "http",
        "target": "orders",
    }


def test_a_failed_login_logs_the_claimed_user(desk: Desk, caplog: pytest.LogCaptureFixture) -> None:
    """The session itself is still nobody's."""
    desk.audit.refused(Client(), "login", "wrong name or password", claimed="bob")
    assert facts(caplog.records[0])["principal"] == "User:bob"
    assert caplog.records[0].levelno == logging.WARNING


def test_a_flood_of_refusals_is_summarised(desk: Desk, caplog: pytest.LogCaptureFixture) -> None:
    """1,000 in one moment are so many lines, and one that says how many more there were."""
    for _ in range(1000):
        desk.audit.refused(Client(), "login", "wrong name or password", claimed="bob")
    assert len(caplog.records) == AUDIT_REFUSALS_AT_ONCE
    assert len(desk.later) == 1
    desk.later.pop()()
    assert facts(caplog.records[-1]) == {"outcome": "refused", "count": 1000 - AUDIT_REFUSALS_AT_ONCE}
    assert (desk.metrics.refused, desk.metrics.summarised) == (1000, 1000 - AUDIT_REFUSALS_AT_ONCE)


def test_the_refusals_of_one_request_are_one_line(desk: Desk, caplog: pytest.LogCaptureFixture) -> None:
    """It says how many there were; all of them count."""
    desk.audit.refused(Client(), "delete_topics", "TOPIC_AUTHORIZATION_FAILED", count=300_000)
    (record,) = caplog.records
    assert facts(record)["count"] == 300_000
    assert desk.metrics.refused == 300_000


def test_logging_resumes_after_a_flood(desk: Desk, caplog: pytest.LogCaptureFixture) -> None:
    """So many a second for long; the next flood is summarised anew."""
    for _ in range(1000):
        desk.audit.refused(Client(), "login", "no")
    desk.later.pop()()
    caplog.clear()
    desk.clock.advance(2.0)
    for _ in range(1000):
        desk.audit.refused(Client(), "authorize", "no")
    assert len(caplog.records) == 2 * AUDIT_REFUSALS_A_SECOND
    assert len(desk.later) == 1


def test_changes_are_never_left_out(desk: Desk, caplog: pytest.LogCaptureFixture) -> None:
    """However many there are, and however many refusals there were before."""
    for number in range(200):
        desk.audit.refused(Client(), "login", "no")
        desk.audit.done(Client(), "topic.delete", f"t{number}")
    assert sum(record.getMessage() == "topic.delete" for record in caplog.records) == 200


def test_client_input_cannot_inject_log_lines(desk: Desk, caplog: pytest.LogCaptureFixture) -> None:
    """Line ends and endless names do not get into the log."""
    desk.audit.refused(Client(), "login", "no", claimed="x\n2026 topic.create" + "y" * 10_000)
    shown = str(facts(caplog.records[0])["principal"])
    assert shown.isprintable()
    assert len(shown) == 256
