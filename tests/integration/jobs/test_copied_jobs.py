"""Every protocol and tool treats a job that is left only as a copy in a bundle like any other job."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.integration.backup.backup_state import wait_until
from tests.integration.line_client import LineClient
from tests.oracle.wire import Wire
from tests.support.waiting import until
from tests.unit.cli.logmq_command import logmq
from tests.unit.protocols.kafka.share_requests import acquired, share_fields

from logmq import Client
from logmq.broker.queue_topics import bundles_topic
from logmq.testing import Broker
from logmq.wire.jobs import records_of

DAY_S = 86_400
QUEUE = "/groups/g/queues/t"
VALUES = [b'{"task": "mail", "args": ["%b"]}' % name for name in (b"ada", b"bob")]


class Site:
    """A broker on which group `g` has a queue for topic `t`."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.server = f"--server={broker.address}"

    def call(self, method: str, path: str, body: Any = None) -> Any:
        response = httpx2.request(method, f"http://{self.broker.address}{path}", json=body, verify=False)
        assert response.is_success, response.text
        return response.json() if response.content else None

    def copy_jobs(self, format: str = "batch") -> None:
        """Leave two ready jobs, whose messages retention has deleted."""
        self.call("POST", "/topics", {"name": "t", "format": format, "settings": {"retention.ms": "1d"}})
        with Client(self.broker.address) as mq:
            mq.topic("t").send_many([*VALUES, b"cancelled"])
            self.call("PUT", QUEUE)
            self.call("POST", f"{QUEUE}/jobs/cancel", {"ids": [f"0-{self.ready_offsets()[-1]}"]})
            self.broker.move_time(2 * DAY_S)
            until(lambda: self.broker.move_time(600) or not list(mq.topic("t").read()))
        assert len(self.ready_offsets()) == len(VALUES)

    def ready_offsets(self) -> list[int]:
        return [int(job["id"].removeprefix("0-")) for job in self.call("GET", f"{QUEUE}/jobs?state=ready")["jobs"]]

    def work(self) -> list[bytes]:
        values = []
        with Client(self.broker.address) as mq:
            for job in mq.topic("t").jobs("g", timeout=0):
                values.append(job.value)
                job.done()
        return values


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with Broker(tmp_path / "data") as broker:
        yield Site(broker)


def seek_by_command(site: Site, to: str) -> None:
    assert logmq("group", "seek", "g", "t", to, site.server) == 0


def seek_in_python(site: Site, to: Any) -> None:
    with Client(site.broker.address) as mq:
        mq.seek_group("g", "t", to)


def seek_by_partition(site: Site, to: str) -> None:
    seek_in_python(site, {0: to})


def reset(site: Site, to: str) -> None:
    site.call("POST", "/groups/g/reset", {"topic": "t", "to": to})


def reset_with_preview(site: Site, to: str) -> None:
    """The console does this."""
    (move,) = site.call("POST", "/groups/g/reset", {"topic": "t", "to": to, "dry_run": True})["offsets"]
    assert (move["from"], move["to"]) == (0, 0 if to == "earliest" else 3)
    site.call("PUT", "/groups/g/offsets", {"offsets": [{"offset": move.pop("to"), **move}]})


@pytest.mark.parametrize("seek", [seek_by_command, seek_in_python, seek_by_partition, reset, reset_with_preview])
def test_earliest_keeps_the_copied_jobs_of_an_empty_log_and_latest_skips_them(site: Site, seek: Any) -> None:
    site.copy_jobs()
    seek(site, "earliest")
    assert site.ready_offsets() == [0, 1]
    seek(site, "latest")
    assert site.ready_offsets() == []


def test_a_bare_offset_at_the_start_of_the_log_keeps_the_copied_jobs(site: Site) -> None:
    """Kafka's tools and the clients of the last release send that for `earliest`."""
    site.copy_jobs()
    site.call("PUT", "/groups/g/offsets", {"offsets": [{"topic": "t", "partition": 0, "offset": 3}]})
    with closing(Wire(site.broker.port)) as wire:
        topics = [{"topic_name": "t", "partitions": [{"partition_index": 0, "start_offset": 3}]}]
        answer = wire.ask("alter_share_group_offsets", 0, group_id="g", topics=topics)
    assert (answer.error_code, answer.responses[0].partitions[0].error_code) == (0, 0)
    assert site.work() == VALUES


@pytest.mark.parametrize("format", ["batch", "plain"])
def test_a_share_consumer_gets_and_acknowledges_copied_jobs(site: Site, format: str) -> None:
    """A Kafka client knows a message of a plain topic by its last byte."""
    site.copy_jobs(format)
    first, second = (0, 1) if format == "batch" else (site.ready_offsets()[1] - 1, 2 * site.ready_offsets()[1] - 1)
    with closing(Wire(site.broker.port)) as wire:
        topics = [{"topic_id": None, "name": "t"}]
        metadata = wire.ask("metadata", 12, topics=topics, allow_auto_topic_creation=False,
            include_topic_authorized_operations=False)  # fmt: skip
        id = metadata.topics[0].topic_id

        def fetch(epoch: int, *acks: str) -> Any:
            return wire.ask("share_fetch", 2, **share_fields("g", "m", epoch, id, acks)).responses[0].partitions[0]

        joining = {"member_id": "m", "member_epoch": 0, "subscribed_topic_names": ["t"]}
        assert wire.ask("share_group_heartbeat", 1, group_id="g", **joining).error_code == 0
        taken = fetch(0)
        assert [(one.offset, one.value) for one in records_of(taken.records)] == [
            (first, VALUES[0]),
            (second, VALUES[1]),
        ]
        assert fetch(1, f"{first}a", f"{second}r").acknowledge_error_code == 0
        site.broker.move_time(5)  # the back-off
        assert acquired(fetch(2)) == f"{second}-{second}#2"
        described = wire.ask("describe_share_group_offsets", 1, groups=[{"group_id": "g", "topics": None}])
        assert described.groups[0].topics[0].partitions[0].lag == 1


@pytest.mark.parametrize("format", ["batch", "plain"])
def test_http_and_the_text_protocol_hand_out_copied_jobs(site: Site, format: str) -> None:
    site.copy_jobs(format)
    with LineClient(site.broker.port) as client:
        assert client.ask(b"TAKE g t").endswith(VALUES[0])
        assert "bob" in json.dumps(site.call("POST", f"{QUEUE}/take")["jobs"])


def test_copied_jobs_outlast_the_conversion_of_their_topic(site: Site) -> None:
    site.copy_jobs("plain")
    site.call("POST", "/topics/t/conversion")
    assert site.work() == VALUES


def test_an_export_of_jobs_has_the_copied_jobs(site: Site, capsys: pytest.CaptureFixture[str]) -> None:
    site.copy_jobs()
    assert logmq("task", "jobs", "--group=g", "--state=ready", "--format=json", site.server) == 0
    output = capsys.readouterr().out
    assert ("ada" in output, "bob" in output) == (True, True)


@pytest.mark.parametrize("topics", [[], ["--topic=t"]], ids=["whole", "one topic"])
def test_a_restore_brings_the_copied_jobs_back(tmp_path: Path, topics: list[str]) -> None:
    with Broker(tmp_path / "data", backup=tmp_path / "backup", backup_interval_ms="20ms") as broker:
        Site(broker).copy_jobs()
        wait_until(broker)
    assert logmq("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={tmp_path / 'new'}", *topics) == 0

    with Broker(tmp_path / "new") as broker:
        assert Site(broker).work() == VALUES


def test_a_restore_of_another_topic_leaves_the_copies_out(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", backup=tmp_path / "backup", backup_interval_ms="20ms") as broker:
        Site(broker).copy_jobs()
        broker.append("other", "kept")
        wait_until(broker)
    assert logmq("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={tmp_path / 'new'}", "--topic=other") == 0
    assert list((tmp_path / "new").glob(bundles_topic("g", "t") + "*")) == []
