"""`GET /metrics`, read by Prometheus' own parsers, on the real broker."""

import asyncio
import re
from dataclasses import dataclass, replace
from typing import Any, cast
from urllib.parse import quote

import pytest
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.exposition import generate_latest
from tests.contract.transactions import part
from tests.support.exposition import Exposition
from tests.unit.protocols.http.http_session import HttpStage, scraped
from tests.unit.protocols.http.queue_calls import joined_share

from logmq.broker.broker import BrokerCore
from logmq.broker.groups.offsets import StoredOffset
from logmq.errors import UnknownTopic
from logmq.limits import QUEUE_COUNT_MAX
from logmq.model import Bounds, Format, TopicPartition
from logmq.protocols.http.metrics.families import FAMILIES
from logmq.protocols.http.metrics.series import group_series, partition_series
from logmq.security.access import ALL
from logmq.wire.job_state import COUNTED_STATES

OPEN_METRICS = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2,*/*;q=0.1"
"""As Prometheus 2 asks."""
ODD_NAME = 'a "group"\nwith \\ and ä'


async def filled(http: HttpStage) -> None:
    """A topic with three partitions, of which two hold records, and a group that has read some."""
    await http.broker.broker.topics.create("orders", format=Format.BATCH, partition_count=3)
    for partition, count in ((0, 5), (2, 2)):
        for _ in range(count):
            await http.post("orders", {"records": [{"value": "x", "partition": partition}]})
    offsets = {TopicPartition("orders", 0): StoredOffset(2, 0), TopicPartition("orders", 2): StoredOffset(2, 0)}
    await http.broker.broker.groups.of(ODD_NAME).offsets.commit(ODD_NAME, offsets)


async def worked(http: HttpStage) -> None:
    """A queue with two ready jobs. Three more ran for two seconds, and were done, retried and rejected."""
    await http.post("emails", {"records": [{"value": "x"}] * 5})
    queue = f"/groups/{quote(ODD_NAME)}2/queues/emails"
    jobs = (await http.client.post(f"{queue}/take?count=3")).json()["jobs"]
    http.clock.ms += 2000
    for verb, job in zip(("done", "retry", "reject"), jobs, strict=True):
        assert (await http.client.post(f"{queue}/{verb}", json={"receipt": job["receipt"]})).status_code == 204


async def test_queues_report_their_jobs(http: HttpStage) -> None:
    """By state, with what has happened to them and how long their attempts took."""
    await worked(http)
    found, queue = await scraped(http), {"consumergroup": f"{ODD_NAME}2", "topic": "emails"}
    states = {state: found.value("logmq_queue_jobs", state=state, **queue) for state in COUNTED_STATES}
    assert states == {"ready": 2, "delayed": 1, "waiting": 0, "running": 0, "failed": 1}
    names = ("jobs_taken_total", "jobs_done_total", "retries_total", "dead_letters_total", "oldest_ready_age_seconds")
    assert [found.value(f"logmq_queue_{name}", **queue) for name in names] == [3, 1, 1, 1, 2]
    assert [found.value("logmq_queue_attempt_seconds_bucket", le=bound, **queue) for bound in ("1.0", "5.0")] == [0, 3]
    assert found.value("logmq_queue_attempt_seconds_sum", **queue) == 6


async def test_a_share_group_has_no_lag(http: HttpStage) -> None:
    """Its Kafka members commit no offsets, so it would seem to have read nothing."""
    await filled(http)
    await joined_share(http, "mailers", "orders")
    found = await scraped(http)
    assert found.value("kafka_consumergroup_members", consumergroup="mailers") == 1
    assert not found.series("logmq_group_lag_records", consumergroup="mailers")


@pytest.mark.parametrize("accept", ["", OPEN_METRICS])
async def test_both_exposition_formats_agree(http: HttpStage, accept: str) -> None:
    """Strict parsers accept them, with every family of the table, its kind and its labels; and no others."""
    await filled(http)
    await http.client.get("/topics/nothing")
    http.context.broker.metrics.connections.open["http"] = [http.client]
    await http.broker.topics.create("lines", format=Format.PLAIN)
    await http.broker.commit_offsets("readers", {TopicPartition("lines", 0): 0})
    await http.broker.append([part(7, 0, "open", partition=TopicPartition("orders", 1))])
    await worked(http)
    await http.post("emails", {"value": "urgent", "priority": 1})
    await http.broker.groups.settings.alter(f"{ODD_NAME}2", {"queue.rate.limit": "5"})
    await http.client.put("/topics/emails/schedules/s", json={"every_ms": 60_000, "value": "x"})
    http.context.broker.metrics.tls.certificate_expiry_s = 1.8e9
    found = {family.name: family for family in (await scraped(http, accept)).families}
    for name, family in FAMILIES.items():
        parsed = found.pop(name.removesuffix("_total"))
        assert (parsed.type, parsed.documentation) == (family.kind, family.help)
        assert {tuple(sorted(set(each.labels) - {"le"})) for each in parsed.samples} <= {tuple(sorted(family.labels))}
        assert parsed.samples or name.startswith("logmq_backup_")  # this broker has no backup
    assert all(name.startswith(("process_", "python_")) for name in found)


async def test_series_formatted_here_are_as_the_library_would_write_them(http: HttpStage) -> None:
    """Byte for byte but for how whole numbers are written."""
    await filled(http)
    text = await partition_series(http.context, ALL) + await group_series(http.context.broker)
    again = "".join([generate_latest(cast(Any, _Again(family))).decode() for family in Exposition(text).families])
    assert re.sub(r"\.0$", "", again, flags=re.M) == text


class _Again:
    """A family that was parsed, for the library to write once more with labels in our order."""

    def __init__(self, parsed: Metric) -> None:
        family = FAMILIES[parsed.name]
        self._metric = GaugeMetricFamily(parsed.name, family.help, labels=family.labels)
        for sample in parsed.samples:
            self._metric.add_metric([sample.labels[name] for name in family.labels], sample.value)

    def collect(self) -> list[Metric]:
        return [self._metric]


async def test_partition_and_group_metrics_are_correct(http: HttpStage) -> None:
    """They have LogMQ's names, and the names and labels that kafka_exporter's dashboards need."""
    await filled(http)
    found = await scraped(http)
    for name in ("logmq_log_high_watermark", "kafka_topic_partition_current_offset"):
        assert found.series(name, topic="orders") == {("0", "orders"): 5, ("1", "orders"): 0, ("2", "orders"): 2}
    for partition in http.context.broker.topics.get("orders").partitions():
        labels = {"topic": "orders", "partition": str(partition.index)}
        kept = http.context.broker.records.statistics(partition)
        assert found.value("logmq_log_size_bytes", **labels) == kept.size_bytes
        assert found.value("logmq_log_segments", **labels) == 1
        assert found.value("kafka_topic_partition_oldest_offset", **labels) == 0
        assert found.value("kafka_topic_partition_leader", **labels) == 0
        assert found.value("kafka_topic_partition_under_replicated_partition", **labels) == 0
    group = {"consumergroup": ODD_NAME}
    assert found.value("kafka_topic_partitions", topic="orders") == 3
    assert found.value("kafka_consumergroup_members", **group) == 0
    assert found.series("logmq_groups") == {("Empty", "classic"): 1}
    assert found.value("logmq_group_members") == 0
    assert found.value("kafka_consumergroup_lag", **group, topic="orders", partition="0") == 3
    assert found.value("kafka_consumergroup_lag", **group, topic="orders", partition="2") == 0
    assert found.value("kafka_consumergroup_lag_sum", **group, topic="orders") == 3
    assert found.value("kafka_consumergroup_current_offset_sum", **group, topic="orders") == 4


async def test_counters_add_up(http: HttpStage) -> None:
    """Appends, records, bytes and requests are those that were made."""
    before = await scraped(http)
    await filled(http)
    await http.post("orders", {"records": [{"value": "x" * 100}] * 50})
    await http.client.get("/topics/nothing")
    await http.client.get("/no/such/path")
    await http.client.put("/topics")
    after = await scraped(http)

    def grown(name: str, **labels: str) -> float:
        return after.total(name, **labels) - before.total(name, **labels)

    # What the group committed is stored, too: one append of two messages.
    assert grown("logmq_appended_records_total") == 7 + 50 + 2
    assert grown("logmq_appended_bytes_total") == grown("logmq_log_size_bytes")
    assert grown("logmq_commit_seconds_count") == grown("logmq_commits_total") > 8
    assert grown("logmq_requests_total", api="POST /topics/{topic}/records") == 8
    assert grown("logmq_request_seconds_count", api="POST /topics/{topic}/records") == 8
    assert grown("logmq_request_errors_total", api="GET /topics/{topic}", code="UNKNOWN_TOPIC") == 1
    assert grown("logmq_requests_total", api="Unmatched") == 2
    assert grown("logmq_request_errors_total", api="Unmatched", code="METHOD_NOT_ALLOWED") == 1
    assert after.value("logmq_append_queue_bytes") == after.value("logmq_append_queue_calls") == 0


async def test_a_scrape_is_made_in_slices(http: HttpStage) -> None:
    """Other clients are served between them."""
    for number in range(5):
        await http.broker.broker.topics.create(f"t{number}", format=Format.BATCH, partition_count=200)
    turns = 0
    scraping = asyncio.ensure_future(partition_series(http.context, ALL))
    while not scraping.done():
        await asyncio.sleep(0)
        turns += 1
    assert turns > 5
    assert len(Exposition(scraping.result()).series("logmq_log_size_bytes", topic="t4")) == 200


async def test_topic_deleted_during_a_scrape_is_left_out(http: HttpStage) -> None:
    await filled(http)
    broker = cast(BrokerCore, _Dropping(http.context.broker))
    context = replace(http.context, broker=broker)
    assert not Exposition(await partition_series(context, ALL)).series("logmq_log_size_bytes", topic="orders")
    assert not Exposition(await group_series(broker)).series("kafka_consumergroup_lag")


@dataclass
class _Dropping:
    """A broker whose topic `orders` goes as soon as it was listed."""

    broker: BrokerCore

    def __getattr__(self, name: str) -> Any:
        return getattr(self.broker if hasattr(self.broker, name) else self.broker.records, name)

    @property
    def records(self) -> _Dropping:
        return self

    def bounds(self, partition: TopicPartition) -> Bounds:
        if partition.topic == "orders":
            raise UnknownTopic("orders")
        return self.broker.records.bounds(partition)


async def test_limits_report_their_used_share(http: HttpStage) -> None:
    await worked(http)
    assert (await scraped(http)).value("logmq_limit_usage_ratio", limit="queues") == 1 / QUEUE_COUNT_MAX
