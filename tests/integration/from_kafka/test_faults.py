"""The move from a cluster that moves leaders, closes connections, hides groups and loses records."""

import shutil
import struct
import time
import zlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from kio.schema.errors import ErrorCode
from tests.integration.broker import BrokerProcess
from tests.integration.from_kafka import editing_proxy as api
from tests.integration.from_kafka.cluster import Cluster
from tests.integration.from_kafka.editing_proxy import EditingProxy
from tests.integration.from_kafka.move import Move
from tests.support.ports import free_ports, refusing_address
from tests.support.waiting import until

from logmq.broker.migration.from_kafka.selection import Selection
from logmq.errors import MigrationRefused

pytestmark = pytest.mark.slow


class Site(NamedTuple):
    """A source with ten records in `orders`, of which the group `billing` has committed four."""

    proxy: EditingProxy
    source: Cluster
    move: Move

    def check_copy(self) -> None:
        self.proxy.edits.clear()
        self.move.check_copy()
        with self.move.copy() as copy:
            assert copy.commits("billing") == {("orders", 0): 4}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    (port,) = free_ports(1)
    with (
        EditingProxy(f"127.0.0.1:{port}") as proxy,
        BrokerProcess(tmp_path / "source", f"--port={port}", f"--advertise={proxy.address}"),
    ):
        source = Cluster(int(proxy.address.rpartition(":")[2]))
        source.create("orders", settings={"retention.ms": "3600000"})
        source.send_numbers("orders", range(10))
        source.commit("billing", "orders", {0: 4})
        yield Site(proxy, source, Move(source, "orders", tmp_path / "copy"))


def each(response: Any, *path: str, **fields: Any) -> Any:
    """The response with these fields in all items of the nested arrays that `path` names."""
    if not path:
        return replace(response, **fields)
    return replace(response, **{path[0]: tuple(each(one, *path[1:], **fields) for one in getattr(response, path[0]))})


def close(response: Any) -> Any:
    raise ConnectionResetError


def hide_groups(response: Any) -> Any:
    return replace(response, groups=())


# -- a run goes on -----------------------------------------------------------------------------------------------------

FAULTS = {
    "a loading coordinator": (
        api.LIST_GROUPS,
        lambda one: each(one, error_code=ErrorCode.coordinator_load_in_progress),
    ),
    "a moved coordinator": (api.OFFSET_FETCH, lambda one: each(one, "groups", error_code=ErrorCode.not_coordinator)),
    "a moved leader": (
        api.LIST_OFFSETS,
        lambda one: each(one, "topics", "partitions", error_code=ErrorCode.not_leader_or_follower),
    ),
    "a closed connection": (api.DESCRIBE_CONFIGS, close),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_question_is_repeated_before_and_after_the_copy(site: Site, fault: str) -> None:
    """librdkafka crashes on a moved coordinator."""
    site.proxy.edit_once(*FAULTS[fault])
    site.move.run(finish=True, after_copy=lambda: site.proxy.edit_once(*FAULTS[fault]))
    assert (len(site.move.retries), site.proxy.edits) == (2, {})
    site.check_copy()


def test_a_crash_that_lasts_becomes_a_message(site: Site) -> None:
    site.proxy.edits[api.OFFSET_FETCH] = FAULTS["a moved coordinator"][1]
    site.move.patience_s = 0
    with pytest.raises(MigrationRefused, match=r"librdkafka has crashed|offsets of group billing"):
        site.move.run()


def test_an_announced_address_that_cannot_be_reached_is_named(tmp_path: Path) -> None:
    announced = refusing_address()
    with BrokerProcess(tmp_path / "source", f"--advertise={announced}") as broker:
        move = Move(Cluster(broker.port), "orders", tmp_path / "copy")
        move.patience_s = 0
        with pytest.raises(MigrationRefused, match=f"announces the address {announced}.*advertised.listeners"):
            move.run()
    assert announced in move.retries[0]


def test_a_group_without_a_name_has_to_be_left_out(site: Site) -> None:
    def add_nameless_group(response: Any) -> Any:
        return replace(response, groups=(*response.groups, replace(response.groups[0], group_id="")))

    site.proxy.edits[api.LIST_GROUPS] = add_nameless_group
    code, output = site.move.command()
    assert (code, "--exclude-group ''" in output, "Traceback" in output) == (1, True, False), output
    assert site.move.command("--finish", "--force", "--exclude-group=")[0] == 0
    site.check_copy()


# -- no group is left behind -------------------------------------------------------------------------------------------


def test_a_group_that_is_no_longer_listed_is_copied(site: Site) -> None:
    """Azure Event Hubs lists only running groups."""
    assert site.move.command()[0] == 0
    site.proxy.edits[api.LIST_GROUPS] = hide_groups
    code, output = site.move.command("--finish", "--force")
    assert code == 0, output
    site.check_copy()


def test_a_named_group_is_asked_for_directly(site: Site) -> None:
    site.proxy.edits[api.LIST_GROUPS] = hide_groups
    site.move.groups = Selection(["billing"])
    site.move.run(finish=True)
    site.check_copy()


def test_a_group_that_is_gone_is_reported(site: Site) -> None:
    site.source.commit("search", "orders", {0: 1})
    site.move.run()
    site.source.admin.delete_consumer_groups(["search"])["search"].result()
    code, output = site.move.command("--finish", "--force", "--group=billing", "--group=search")
    assert (code, "whose offsets are gone in Kafka: search" in output) == (0, True), output
    site.check_copy()


def test_the_finish_needs_every_coordinator_or_the_names_of_the_groups(site: Site) -> None:
    def without_coordinator(response: Any) -> Any:
        topics = [
            each(topic, "partitions", leader_id=-1) if topic.name == "__consumer_offsets" else topic
            for topic in response.topics
        ]
        return replace(response, topics=tuple(topics))

    site.proxy.edits |= {api.METADATA: without_coordinator, api.LIST_GROUPS: hide_groups}
    site.move.patience_s = 0
    site.move.run()
    with pytest.raises(MigrationRefused, match=r"hides some groups.*name each group with --group"):
        site.move.run(finish=True, force=True)

    site.move.groups = Selection(["billing"])
    site.move.run(finish=True)
    site.check_copy()


def test_a_group_of_the_streams_protocol_counts_as_running_until_it_is_confirmed(site: Site) -> None:
    site.proxy.edits[api.LIST_GROUPS] = lambda one: each(one, "groups", protocol_type="streams")
    code, output = site.move.command("--dry-run")
    assert (code, "group billing uses group.protocol=streams" in output) == (0, True), output
    assert "group.protocol=classic" in output

    with pytest.raises(MigrationRefused) as refusal:
        site.move.run(finish=True, stopped_groups=("another",))
    assert "add --stopped-group billing" in refusal.value.__notes__[0]
    site.move.run(finish=True, stopped_groups=("billing",))
    site.check_copy()


@pytest.mark.parametrize("described_as", ["", "connect"])
def test_a_group_without_offsets_counts_as_running_only_if_kafka_does_not_describe_it(
    site: Site, described_as: str
) -> None:
    """Kafka describes the groups of Connect's workers and of a schema registry, but not a share group."""
    site.proxy.edits[api.LIST_GROUPS] = lambda one: each(one, "groups", group_id="other", protocol_type="other")
    site.proxy.edits[api.DESCRIBE_GROUPS] = lambda one: each(one, "groups", protocol_type=described_as)
    if not described_as:
        with pytest.raises(MigrationRefused) as refusal:
            site.move.run(finish=True)
        assert "add --stopped-group other" in refusal.value.__notes__[0]
    site.move.run(finish=True, stopped_groups=() if described_as else ("other",))


def test_a_stopped_static_member_gets_other_advice_than_a_running_consumer(site: Site) -> None:
    with site.source.consumer("billing", **{"group.instance.id": "first"}) as consumer:
        consumer.subscribe(["orders"])
        until(lambda: consumer.poll(0.1))
    with pytest.raises(MigrationRefused) as refusal:
        site.move.run(finish=True)
    assert "if they have stopped, wait" in refusal.value.__notes__[0]


def test_the_canary_of_msk_does_not_prevent_the_finish(site: Site) -> None:
    site.source.create("__amazon_msk_canary")
    site.move.topics = Selection()
    site.move.run(finish=True, after_copy=lambda: site.source.send_numbers("__amazon_msk_canary", [1]))
    site.check_copy()


# -- the copy is not deleted -------------------------------------------------------------------------------------------


def test_records_in_the_format_of_kafka_0_9_have_no_time_and_do_not_expire_at_once(site: Site) -> None:
    def message(offset: int) -> bytes:
        body = struct.pack(">bbii", 0, 0, -1, 1) + b"%d" % offset
        return struct.pack(">qiI", offset, 4 + len(body), zlib.crc32(body)) + body

    records = b"".join(map(message, range(10)))
    site.proxy.edits[api.FETCH] = lambda one: each(one, "responses", "partitions", records=records)
    site.move.run()
    assert not site.move.run(finish=True).notes

    with site.move.copy("--retention-check-interval-ms=100") as copy:
        copy.create("old", settings={"retention.ms": "3600000"})  # to see that retention has run
        copy.send("old", [{"value": b"x", "timestamp": 1}])
        until(lambda: not copy.values("old"))
        assert [time_ms for _, (_, time_ms), *_ in copy.contents("orders")[0].records] == [-1] * 10


# -- Kafka loses its tail ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("policy", [pytest.param("delete", marks=pytest.mark.release), "compact"])
@pytest.mark.parametrize("new_tail", ["other records", "a marker", "the same records"])
def test_a_tail_that_kafka_has_replaced_is_copied_anew(tmp_path: Path, policy: str, new_tail: str) -> None:
    """The partition ends where it did before. Only the leader epoch gives the same records away."""
    (port,) = free_ports(1)
    directory, older = tmp_path / "source", tmp_path / "older"
    time_ms = int(time.time() * 1000)

    def records(numbers: range) -> list[dict[str, Any]]:
        return [{"key": b"%d" % number, "value": b"x", "timestamp": time_ms} for number in numbers]

    with BrokerProcess(directory, f"--port={port}"):
        Cluster(port).create("orders", settings={"cleanup.policy": policy})
        Cluster(port).send("orders", records(range(10)))
    shutil.copytree(directory, older)
    with BrokerProcess(directory, f"--port={port}"):
        move = Move(Cluster(port), "orders", tmp_path / "copy")
        move.source.send("orders", records(range(10, 20)))
        move.run()
        assert not move.run().notes

    with BrokerProcess(older, f"--port={port}"):
        source = move.source = Cluster(port)
        if new_tail == "a marker":
            producer = source.producer(**{"transactional.id": "writer"})
            producer.init_transactions(60)
            producer.begin_transaction()
            for record in records(range(30, 39)):
                producer.produce("orders", **record)
            producer.commit_transaction(60)
        else:
            source.send("orders", records(range(30, 40) if new_tail == "other records" else range(10, 20)))
        until(lambda: source.ends("orders") == [20])

        reason = "Kafka no longer has the last copied records of orders/0"
        assert move.run(finish=True).notes == [f"topic orders was copied anew, because {reason}"]
        move.check_copy()
