"""An embedded broker with a sync interval."""

from pathlib import Path

import logmq


def test_a_read_finds_all_acknowledged_messages(tmp_path: Path) -> None:
    with logmq.Broker(tmp_path / "data", sync="1m") as broker:
        broker.append("t", "a")
        assert [one.payload for one in broker.read("t")] == [b"a"]
        broker.append("t", "b")
        assert [one.payload for one in broker.read("t", 0)] == [b"a", b"b"]
        broker.append("t", "c")
        assert list(broker.read("t", "latest")) == []
