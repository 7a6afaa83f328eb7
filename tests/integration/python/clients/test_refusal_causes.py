"""The client tells the causes of a refusal apart by a field, and not by their words."""

import pytest

import logmq
from logmq.broker.producing import batches
from logmq.errors import DiskFull


@pytest.mark.slow
def test_a_full_disk_is_recognised_in_any_words(
    broker: logmq.Broker, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise DiskFull("")

    broker.create_topic(name)
    monkeypatch.setattr(DiskFull, "__str__", lambda _: "other words")
    monkeypatch.setattr(batches, "append_of", refuse)
    with logmq.Client(broker.address, timeout=1) as log, pytest.raises(logmq.TimedOut) as raised:
        log.topic(name).send(b"refused")
    assert isinstance(raised.value.__cause__, DiskFull)
