"""Notices when an import would put the messages of a key out of order, now or at its next send (decision 44)."""

from typing import Any

import msgspec

from logmq.client.http_link import HttpLink
from logmq.wire.http.records import SHOW_PARTITIONER, Base64, bytes_of
from logmq.wire.http.topics import DESCRIBE_TOPIC
from logmq.wire.partitioner import PARTITIONERS

_KEY_COUNT_MAX = 100_000
"""Most keys move together, so the first ones of an export stand for all."""

_SAMPLE_COUNT_MAX = 1000
_SAMPLED_KEY_SIZE_MAX = 1024
_KEY = msgspec.json.Decoder(str | Base64)

_KEPT = (
    "the input has a key in several partitions, so its messages lose their order; if the exported topic had grown or"
    " changed its key.hash, import into an empty topic again, with --spread"
)
_BACKWARDS = (
    "the input has messages of a key after later ones from another partition; if their order matters, sort the lines"
    " by timestamp_ms, and import into an empty topic again"
)
_MISPLACED = (
    "some keys are not in the partitions where this topic's hash ({}) puts their next messages; unless your producers"
    " choose partitions in another way, import into an empty topic again, with --spread"
)
_REHASHED = (
    "--spread has moved keys to the partitions of {}, and a producer with another hash would split them; before Kafka's"
    " producers continue, set the topic's key.hash to theirs, such as key.hash=crc32 for confluent-kafka"
)


class SplitKeys:
    """Follows the records of one import."""

    def __init__(self, *, keeps_partitions: bool) -> None:
        self._keeps_partitions = keeps_partitions
        self._lasts: dict[int, tuple[Any, Any]] = {}
        """The partition and the timestamp of each key's last record, by the hash of the key."""
        self._sample: dict[bytes, Any] = {}
        """The partitions that the first exported keys had, by the key as JSON."""

    def note_exported(self, key: bytes, partition: Any) -> None:
        """Note where a key was in the exported topic."""
        if len(self._sample) < _SAMPLE_COUNT_MAX and len(key) <= _SAMPLED_KEY_SIZE_MAX:
            self._sample.setdefault(key, partition)

    async def final_warning(self, link: HttpLink, name: str) -> str | None:
        """Once all is stored, why producers might send the keys to other partitions. Raises: ClientError."""
        if not self._sample:
            return None
        topic = await link.call(DESCRIBE_TOPIC(topic=name))
        count = len(topic.partitions)
        is_fixed = any(one.name == "key.hash" and one.value != "auto" for one in topic.settings)
        if count == 1 or (is_fixed and not self._keeps_partitions):
            return None

        key_hash = (await link.call(SHOW_PARTITIONER(topic=name))).partitioner
        for text, partition in self._sample.items():
            try:
                key = bytes_of(_KEY.decode(text))
            except msgspec.DecodeError:  # no export has such a key
                continue
            if key and PARTITIONERS[key_hash](key, count) != partition:
                return (_MISPLACED if self._keeps_partitions else _REHASHED).format(key_hash)
        return None

    def warning(self, key: bytes, partition: Any, time_ms: Any) -> str | None:
        """Note the next record, whose fields the broker has yet to check. Returns what is wrong with its order."""
        last = self._lasts.get(hash(key))
        if last is not None or len(self._lasts) < _KEY_COUNT_MAX:
            self._lasts[hash(key)] = partition, time_ms
        if last is None:
            return None

        last_partition, last_ms = last
        if partition == last_partition:
            return None
        if self._keeps_partitions:
            return _KEPT
        goes_back = isinstance(time_ms, int) and isinstance(last_ms, int) and time_ms < last_ms
        return _BACKWARDS if goes_back else None
