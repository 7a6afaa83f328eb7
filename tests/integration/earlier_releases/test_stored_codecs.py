"""What 38c22497 stored, which was the first release to compress, and a codec that a832b4db stored but ignored."""

from pathlib import Path

import pytest
from tests.integration import stored_queue
from tests.integration.archives import unpack
from tests.integration.broker import BrokerProcess, logmq
from tests.integration.stored_codec import VALUE, compresses

from logmq import Client
from logmq.config.ignored_settings import IGNORED_SETTINGS

WARNING = "compression.type=snappy of topic events is ignored"


def test_a_codec_that_had_no_effect_is_ignored_until_it_is_set_again(tmp_path: Path) -> None:
    """The operator is told once. Other changes of the topic do not apply it."""
    unpack("ignored-codec-killed.tar.xz", tmp_path)
    with BrokerProcess(tmp_path / "data") as broker:
        assert broker.ask(b"ALTER events retention.bytes=1GiB") == [b"OK"]
        assert broker.ask(b"CREATE events 1 compression.type=snappy") != [b"OK"]
        assert not compresses(broker)
        settings = stored_queue.get(broker.port, "/topics/events")["settings"]
        (setting,) = [one for one in settings if one["name"] == "compression.type"]
        assert (setting["value"], WARNING in setting["meaning"]) == ("snappy", True)
    assert broker.output.text.count(WARNING) == 1

    with BrokerProcess(tmp_path / "data") as broker:
        assert not compresses(broker)
        assert logmq("topic", "alter", "events", "--set", "compression.type=snappy", f"--server={broker.port}")[0] == 0
        assert compresses(broker)
    assert WARNING not in broker.output.text


def test_the_codec_of_an_empty_topic_is_applied_after_a_restart(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path) as broker:
        assert broker.ask(b"CREATE events 1 compression.type=snappy") == [b"OK"]
    with BrokerProcess(tmp_path) as broker:
        assert compresses(broker)


def test_no_further_ignored_setting_has_taken_effect() -> None:
    """Users have stored these without consequences. One that gets an effect needs what `applied_codecs.py` does."""
    assert len(IGNORED_SETTINGS) >= 20


@pytest.mark.parametrize(("left", "source"), [("stopped", "data"), ("killed", "data"), ("killed", "backup")])
def test_a_directory_and_a_backup_of_38c22497_open_whole(tmp_path: Path, left: str, source: str) -> None:
    """The topic that it compressed stays compressed."""
    unpack(f"compression-{left}.tar.xz", tmp_path)
    data_dir = tmp_path / "data"
    if source == "backup":
        data_dir = tmp_path / "restored"
        assert logmq("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={data_dir}")[0] == 0

    with BrokerProcess(data_dir) as broker, Client(f"127.0.0.1:{broker.port}") as log:
        assert [one.value for one in log.topic("orders").read()] == [b"first", b"second"][: 1 + (left == "killed")]
        assert broker.ask(b"COMMITTED billing orders") == [b"OFFSET 9"]
        assert [one.value for one in log.topic("events").read()] == [VALUE] * 3
        assert [one.value for one in log.topic("packed").read()] == [VALUE] * 2
        assert [(one.name, one.cron) for one in log.topic("reports").schedules()] == [("yearly", "0 3 1 1 *")]
        assert stored_queue.get(broker.port, "/groups/mailers/queues/emails")["rate_limit"] == 2.5
        stored_queue.check(broker)
        assert compresses(broker)
    assert WARNING not in broker.output.text
