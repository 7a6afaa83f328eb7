"""Where `logmq consume --group` starts while the group has no offsets."""

import pytest
from tests.unit.cli.logmq_command import logmq
from tests.unit.cli.stored_messages import server, store  # noqa: F401

from logmq.testing import Broker


@pytest.mark.parametrize(("stored_as", "start"), [("plain", "latest"), ("batch", "latest"), ("batch", "-1")])
def test_a_group_keeps_its_start_although_nothing_was_printed(
    stored_as: str, start: str, logmq_broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    """Otherwise the next run would look the position up again, and skip what has arrived since."""
    topic = f"start-{stored_as}-{start}"
    command = ("consume", topic, "--group", topic, "--from", start)
    assert logmq("topic", "create", topic, "--partitions", "2", "--stored-as", stored_as) == 0
    store(logmq_broker, topic, 2, "old")
    assert logmq(*command) == 0
    capsys.readouterr()

    for partition in (0, 1):
        store(logmq_broker, topic, 2, "new", partition)
    assert logmq(*command) == 0
    assert capsys.readouterr().out == "new\n" * 4
