"""Scripts for share groups, in the style of playing.py, and the code that plays them.

    produce 5, m join, m fetch 2, m ack 0a 1r, n join, n fetch, offsets

`m` and `n` are share consumers; the other steps are the methods of `ShareScene`. An acknowledgement is an offset or a
range such as `0-3`, and a letter for each of its types: gap, accept, release, reject (`x`), renew (`n`). A fetched
range is shown with its delivery count: `0-1#1`. All records are in partition 0.
"""

import time
from base64 import urlsafe_b64encode
from collections.abc import Callable, Sequence
from contextlib import closing
from datetime import timedelta
from typing import Any
from uuid import uuid4

from kio.schema.errors import ErrorCode
from tests.oracle.members import ConsumerMember
from tests.oracle.producers import PROTOCOLS, Producer
from tests.oracle.routing import Leader, Router
from tests.oracle.scene import Scene, word
from tests.oracle.wire import poll
from tests.unit.protocols.kafka.kafka_session import batch, fetch_fields, produce_fields
from tests.unit.protocols.kafka.share_requests import acquired, share_fields

from logmq.wire.jobs import records_of

LOCK_MS = 2000
"""The lock time of scripts that let locks expire."""

_GROUP_RESOURCE = 32
_SETTLING_S = 0.3
"""Kafka answers some requests before their effects can be seen."""


class ShareScene:
    """A topic and a share group of the same name."""

    def __init__(self, router: Router, move_time: Callable[[float], None] | None) -> None:
        self.scene = Scene(router, 600_000)
        self.router, self.name, self.topic_id = router, self.scene.name, self.scene.topic_id
        self._move_time = move_time
        self._producer = Producer(self.scene, PROTOCOLS["3.9"], transactional=True)
        self._count = 0

    def ask_group(self, api: str, version: int, **fields: Any) -> Any:
        """The whole response of the group's coordinator."""
        self.scene.fetch_offsets()  # waits until the coordinator has loaded the group
        with closing(self.router.connect(self.scene.group_coordinator)) as wire:
            return wire.ask(api, version, **fields)

    def settle(self) -> None:
        if self._move_time is None:
            time.sleep(_SETTLING_S)

    def produce(self, count: str) -> str:
        values = [b"%d" % number for number in range(self._count, self._count + int(count))]
        self._count += len(values)
        fields = produce_fields(self.name, batch(*values, key=b"k", timestamp_ms=int(time.time() * 1000)))
        return word(self.scene.ask_leader(0, "produce", 9, **fields).error_code)

    def transaction(self, ending: str) -> str:
        """One record in a transaction that is committed, aborted or left open."""
        steps = [self._producer.init(), self._producer.add("0"), self._producer.produce("0")]
        steps += [] if ending == "open" else [getattr(self._producer, ending)()]
        return " ".join(step.split()[0] for step in steps)

    def set(self, name: str, value: str) -> str:
        config = {"name": name, "config_operation": 0, "value": value.replace("$", self.name)}
        resource = {"resource_type": _GROUP_RESOURCE, "resource_name": self.name, "configs": [config]}
        answer = self.ask_group("incremental_alter_configs", 1, resources=[resource], validate_only=False)
        self.settle()
        return word(answer.responses[0].error_code)

    def get(self, name: str) -> str:
        resource = {"resource_type": _GROUP_RESOURCE, "resource_name": self.name, "configuration_keys": [name]}
        fields = {"resources": [resource], "include_synonyms": False, "include_documentation": False}
        (one,) = self.ask_group("describe_configs", 4, **fields).results[0].configs
        return f"{one.value!r} source {one.config_source} type {one.config_type}"

    def expire(self) -> str:
        """Let the locks expire."""
        (self._move_time or time.sleep)(LOCK_MS / 1000 + 0.5)
        return "ok"

    def describe(self) -> str:
        request = {"group_ids": [self.name], "include_authorized_operations": False}
        (group,) = self.ask_group("share_group_describe", 1, **request).groups
        return f"{word(group.error_code)} {group.group_state} {group.assignor_name} {len(group.members)}"

    def list(self) -> str:
        groups = self.ask_group("list_groups", 5, states_filter=(), types_filter=["share"]).groups
        return " ".join(f"{g.group_type} {g.protocol_type} {g.group_state}" for g in groups if g.group_id == self.name)

    def lag(self) -> str:
        return self.offsets().rpartition(" ")[2]

    def offsets(self, partition: str = "0") -> str:
        self.settle()
        topics = [{"topic_name": self.name, "partitions": [int(partition)]}]
        answer = self.ask_group("describe_share_group_offsets", 1, groups=[{"group_id": self.name, "topics": topics}])
        (group,) = answer.groups
        found = [one for topic in group.topics for one in topic.partitions]
        return " ".join(
            [word(group.error_code), *(f"{word(p.error_code)} {p.start_offset} lag {p.lag}" for p in found)]
        )

    def alter(self, offset: str, partition: str = "0") -> str:
        topic = {
            "topic_name": self.name,
            "partitions": [{"partition_index": int(partition), "start_offset": int(offset)}],
        }
        answer = self.ask_group("alter_share_group_offsets", 0, group_id=self.name, topics=[topic])
        self.settle()
        return " ".join(word(one.error_code) for one in [answer, *(p for t in answer.responses for p in t.partitions)])

    def delete_offsets(self, topic: str = "") -> str:
        topics = [{"topic_name": topic or self.name}]
        answer = self.ask_group("delete_share_group_offsets", 0, group_id=self.name, topics=topics)
        return " ".join(word(one.error_code) for one in [answer, *answer.responses])

    def delete_group(self) -> str:
        return self.scene.delete_group()

    def consumer_joins(self) -> str:
        return ConsumerMember(self.scene, "c").join().split()[0]

    def classic_joins(self) -> str:
        fields = {"group_id": self.name, "member_id": "", "group_instance_id": None, "protocol_type": "consumer"}
        fields |= {"session_timeout": timedelta(seconds=10), "rebalance_timeout": timedelta(seconds=10)}
        fields |= {"protocols": [{"name": "range", "metadata": b""}]}
        return word(self.scene.ask_group("join_group", 5, **fields).error_code)

    def commit(self) -> str:
        """Commit an offset as an administrator does."""
        fields = {**self.scene.offset_fields(0), "member_id": "", "generation_id_or_member_epoch": -1}
        return word(self.scene.ask_group("offset_commit", 9, **fields).error_code)

    def create_dead_letters(self) -> str:
        configs = [{"name": "errors.deadletterqueue.group.enable", "value": "true"}]
        topic = {"name": f"dlq.{self.name}", "num_partitions": 1, "replication_factor": 1, "assignments": ()}
        code = self.router.ask(None, "create_topics", 7, topics=[{**topic, "configs": configs}]).error_code
        self.settle()
        return word(code)

    def dead_letters(self) -> str:
        """The first dead letter, with the headers that both brokers write alike."""
        name = f"dlq.{self.name}"
        fetch = fetch_fields(name, {0: 0}, wait_ms=200)
        data = poll(lambda: self.router.ask(Leader(name, 0), "fetch", 12, **fetch).records, bool)
        record = records_of(data)[0]
        said = {key.removeprefix("__dlq.errors."): value.decode() for key, value in record.headers}
        shown = [said[key] for key in ("topic", "partition", "offset", "group", "delivery.count")]
        return f"{record.key} {record.value} {' '.join(shown)} {'message' in said}".replace(self.name, "$")


class ShareConsumer:
    """A member of the group, with its share session."""

    def __init__(self, scene: ShareScene) -> None:
        self._scene = scene
        self._id = urlsafe_b64encode(uuid4().bytes).decode().rstrip("=")
        self._epoch = self._session_epoch = 0
        self._wire = scene.router.connect(Leader(scene.name, 0))

    def _beat(self, epoch: int, topics: Sequence[str] | None = None, **fields: Any) -> Any:
        name = self._scene.name
        fields = {"group_id": name, "member_id": self._id, "member_epoch": epoch, "rack_id": None, **fields}
        answer = self._scene.scene.ask_group("share_group_heartbeat", 1, subscribed_topic_names=topics, **fields)
        if answer.error_code is ErrorCode.none:
            self._epoch = answer.member_epoch
        return answer

    def join(self) -> str:
        """Join, and wait for partitions, which Kafka assigns in a later heartbeat."""
        topics = [self._scene.name]
        answer = self._beat(0, topics)
        if answer.error_code is ErrorCode.none:
            poll(lambda: self._beat(self._epoch, topics), lambda one: one.error_code or one.assignment.topic_partitions)
        return f"{word(answer.error_code)} {answer.heartbeat_interval.seconds}"

    def beat(self, how: str = "") -> str:
        epoch = {"later": self._epoch + 10, "unsubscribed": 0, "invalid": -3}.get(how, self._epoch or 1)
        odd = {"nameless": {"member_id": ""}, "rackless": {"rack_id": ""}}.get(how, {})
        return word(self._beat(epoch, **odd).error_code)

    def leave(self) -> str:
        answer = self._beat(-1)
        return f"{word(answer.error_code)} {answer.member_epoch}"

    def _ask(self, api: str, acks: Sequence[str], version: int = 2, **more: Any) -> str:
        scene = self._scene
        epoch = more.pop("epoch", self._session_epoch)
        fields = share_fields(scene.name, self._id, epoch, more.pop("topic_id", scene.topic_id), acks, **more)
        answer = self._wire.ask(api, version, **fields)
        if answer.error_code is not ErrorCode.none:
            return word(answer.error_code)
        self._session_epoch = epoch + 1
        said = ["ok"]
        for one in [partition for topic in answer.responses for partition in topic.partitions]:
            codes = [one.error_code, ErrorCode(getattr(one, "acknowledge_error_code", 0))]
            said += [f"{kind}{word(code)}" for kind, code in zip(("", "ack:"), codes, strict=True) if code]
            said += [acquired(one)] if api == "share_fetch" else []
        return " ".join(filter(None, said))

    def fetch(self, count: str = "100", *acks: str) -> str:
        wait = timedelta(milliseconds=0 if self._scene._move_time else 500)
        return self._ask("share_fetch", acks, max_records=int(count), batch_size=int(count), max_wait=wait, min_bytes=1)

    def fetch_v1(self) -> str:
        return self._ask("share_fetch", (), 1, max_wait=timedelta(seconds=1), min_bytes=1)

    def fetch_odd(self, how: str) -> str:
        odd = {
            "partition": {"partition": 7},
            "topic": {"topic_id": uuid4()},
            "epoch": {"epoch": self._session_epoch + 5},
            "again": {"epoch": 0},
            "groupless": {"group_id": None},
            "nameless": {"member_id": None},
        }
        return self._ask("share_fetch", (), **odd[how])

    def renew(self, *acks: str) -> str:
        """With ShareFetch, which then must not fetch."""
        return self._ask("share_fetch", acks, max_records=0, max_bytes=0, batch_size=0)

    def ack(self, *acks: str) -> str:
        return self._ask("share_acknowledge", acks)

    def ack_unflagged(self, *acks: str) -> str:
        return self._ask("share_acknowledge", acks, is_renew_ack=False)

    def close(self, *acks: str) -> str:
        answer = self._ask("share_acknowledge", acks, epoch=-1)
        self._scene.settle()
        return answer

    def drop(self) -> str:
        """Lose the connection."""
        self._wire.close()
        time.sleep(0.02)
        self._scene.settle()
        self._wire = self._scene.router.connect(Leader(self._scene.name, 0))
        return "ok"


def play_sharing(text: str, port: int, move_time: Callable[[float], None] | None = None) -> list[str]:
    """Each step with its answer. `move_time` moves the broker's clock by seconds; without it, timeouts take time."""
    with closing(Router(port)) as router:
        scene = ShareScene(router, move_time)
        consumers = {name: ShareConsumer(scene) for name in "mn"}
        answers = []
        for step in text.split(","):
            words = step.split()
            actor = consumers[words.pop(0)] if words[0] in consumers else scene
            answers.append(f"{step.strip()}: {getattr(actor, words[0].replace('-', '_'))(*words[1:])}")
        return answers


_START = "set share.auto.offset.reset earliest, produce 6, m join"
_SHORT_LOCKS = f"set share.record.lock.duration.ms {LOCK_MS}"
_DEFAULTS = (
    "share.auto.offset.reset share.record.lock.duration.ms share.delivery.count.limit share.partition.max.record.locks"
    " share.renew.acknowledge.enable share.heartbeat.interval.ms share.session.timeout.ms"
)

SHARE_SCRIPTS = {
    "outcomes": f"{_START}, m fetch 5, m ack 0a 1r 2x 3-4ag, lag, m fetch 1, m fetch 9 1a, m ack 5a, lag",
    "two consumers": f"{_START}, n join, m fetch 2, n fetch 2, n ack 0a, m ack 0-1r, n fetch 2 2-3a, describe, list",
    "latest": "produce 3, m join, m fetch, produce 2, m fetch-v1",
    "duration": "set share.auto.offset.reset by_duration:PT1H, produce 3, m join, m fetch",
    "delivery limit": f"set share.delivery.count.limit 2, {_START}, m fetch 1, m ack 0r, m fetch 1, m ack 0r, lag",
    "expiry": f"{_SHORT_LOCKS}, {_START}, n join, m fetch 2, expire, m ack 0a, n fetch 2, m ack 1a, n ack 0-1a",
    "renewal": f"{_START}, m fetch 3, m ack 0n, m renew 0-1na, m fetch 1 0n, m ack-unflagged 0n, m ack 0a 2a, lag",
    "no renewal": f"set share.renew.acknowledge.enable false, {_START}, m fetch 1, m ack 0n, m ack 0a",
    "close": f"{_START}, n join, m fetch 3, m close 0a, n fetch 2, m ack 1a, m close",
    "lost connection": f"{_START}, n join, m fetch 3, m drop, n fetch 3, m fetch",
    "sessions": f"{_START}, m ack 0a, m fetch 1 0a, m fetch 1, m fetch-odd epoch, m ack 0a, m fetch 5,"
    " m fetch-odd again, m ack 1a, m fetch-odd groupless, m fetch-odd nameless",
    "unknown partitions": f"{_START}, n join, m fetch-odd partition, n fetch-odd topic",
    "invalid acknowledgements": f"{_START}, m fetch 4, m ack 2-1a, m ack 0-2a 1a, m ack 0, m ack 0-2aa, m ack 0?,"
    " m ack 5a, m ack 2a, m ack 2a, m fetch 1 2r, offsets",
    "acknowledged twice": f"{_START}, m fetch, m ack 0-2a, m ack 0-2a",
    "beyond the end": f"{_START}, m fetch, m ack 50a",
    "start offset": f"{_START}, m fetch, m ack 0-2a, offsets",
    "partly held": f"{_START}, n join, m fetch 1, n fetch 1, m ack 0a 1a, m ack 0a 1r, m ack 0a",
    "heartbeats": "describe, m join, m beat, m beat later, m beat unsubscribed, m beat invalid, m beat nameless,"
    " m beat rackless, n beat, n leave, describe, m leave, describe, list, m beat",
    "unknown group": "offsets, delete-offsets, delete-group, m beat",
    "administration": f"{_START}, m fetch 2, m ack 0-1a, alter 0, delete-offsets, delete-group, m close, m leave,"
    " alter 4, offsets, alter 0 7, offsets 7, delete-offsets missing,"
    " delete-offsets, offsets, delete-group, describe",
    "offsets first": "produce 6, alter 3, describe, m join, m fetch",
    "not for consumers": "m join, consumer-joins, classic-joins, commit, m leave, consumer-joins",
    "not for workers": "commit, m join, describe, alter 0, delete-offsets",
    "committed": "set share.isolation.level read_committed, set share.auto.offset.reset earliest, transaction abort,"
    " transaction commit, transaction open, produce 1, m join, m fetch",
    "uncommitted": "set share.auto.offset.reset earliest, transaction abort, transaction open, m join, m fetch",
    "settings": ", ".join(f"get {name}" for name in _DEFAULTS.split())
    + ", set share.delivery.count.limit 3, get share.delivery.count.limit, set share.delivery.count.limit 0,"
    " set share.isolation.level sometimes, set share.auto.offset.reset by_duration:1h, set share.nothing 1",
    "default isolation": "get share.isolation.level",
    "default dead letters": "get errors.deadletterqueue.topic.name",
    "dead letters": "create-dead-letters, set errors.deadletterqueue.topic.name dlq.$,"
    f" set errors.deadletterqueue.copy.record.enable true, {_START}, m fetch 2, m ack 0a 1x, dead-letters",
}

SHARE_DIFFERENCES = {
    "beyond the end": ("share_late_ack", "ok INVALID_RECORD_STATE"),
    "acknowledged twice": ("share_late_ack", "ok INVALID_RECORD_STATE"),
    "start offset": ("share_start_offset", "ok ok 3 lag 3"),
    "partly held": ("share_partial_ack", "ok INVALID_RECORD_STATE"),
    "unknown group": ("unknown_group", "UNKNOWN_MEMBER_ID"),
    "uncommitted": ("share_isolation", "ok"),
    "default isolation": ("share_isolation", "'read_committed' source 5 type 2"),
    "default dead letters": ("share_dead_letters", "'*' source 5 type 2"),
}
"""The scripts whose last step shows a deliberate difference: its row on the compatibility page, and LogMQ's answer."""


def expected_of_logmq(name: str, kafka: Sequence[str]) -> list[str]:
    """The answers that LogMQ must give to a script, given Kafka's."""
    if name not in SHARE_DIFFERENCES:
        return [*kafka]
    last = f"{kafka[-1].partition(': ')[0]}: {SHARE_DIFFERENCES[name][1]}"
    assert last != kafka[-1], "this is no difference"
    return [*kafka[:-1], last]
