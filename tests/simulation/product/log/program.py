"""Draws the steps of a history. Each is the name of a method of `Operations` with its arguments, or `("read",)`."""

from collections.abc import Iterator
from random import Random
from typing import Any

from tests.simulation.product.log.model import Topic
from tests.simulation.product.log.operations import KEYS, PRODUCERS, Draft, Operations

from logmq.wire.partitioner import PARTITIONERS

Step = tuple[Any, ...]
READ_ALL = ("read", "from every offset")

_USUAL = {"append": 12, "compact": 3, "wait": 1, "convert": 5, "read": 0.7}
_FEATURES = [
    {"append_in_transaction": 4, "end_transaction": 7},
    {"change_policy": 2},
    {"change_setting": 2},
    {"delete_records": 2},
    {"expire": 0.5, "empty": 0.3, "create": 0.3},
    {"add_partition": 1.5},
    {"change_hash": 2},
    {"restart": 2, "damage_index": 1},
    {"back_up": 1.5, "restore": 1.5},
]
"""The weights of steps. A history leaves some features out, so that the others meet more often."""
_WRITING = {"append": 10, "append_in_transaction": 1.5, "end_transaction": 1, "restart": 0.3}

_PARTITIONS_MAX = 3
_SETTINGS = {
    "compression.type": ["gzip", "zstd", "uncompressed", None],
    "delete.retention.ms": ["1s", "1h"],
    "message.timestamp.type": ["LogAppendTime", None],
    "min.cleanable.dirty.ratio": ["0", "0.9"],
    "min.compaction.lag.ms": ["1s", None],
    "segment.ms": ["500ms", None],
}


class Program:
    """A method with the name of a step draws its arguments, or returns None if the step does not apply now."""

    def __init__(self, random: Random, operations: Operations, *, moves_keys: bool) -> None:
        self._random = random
        self._operations = operations
        self._moves_keys = moves_keys
        self._keys = KEYS if moves_keys else KEYS[: random.randint(2, len(KEYS))]
        self._keyless_share = 0 if moves_keys else random.choice([0, 0.1, 0.1, 0.8])
        self._tombstone_share = 0.35 if moves_keys else 0.15
        self._http_share = random.choice([0, 0.3, 0.7])

    def __iter__(self) -> Iterator[Step]:
        for name in ["create", *(self._around_moves() if self._moves_keys else self._mixed())]:
            draw = getattr(self, name, tuple)
            if (arguments := draw()) is not None:
                yield name, *arguments
        yield ("read",) if self._moves_keys else READ_ALL

    def _mixed(self) -> list[str]:
        weights = dict(_USUAL)
        for feature in _FEATURES:
            if self._random.random() < 0.6:
                weights |= feature
        return self._names(weights, self._random.randint(10, 40))

    def _around_moves(self) -> list[str]:
        """Keys move twice, with writes before and after. In a mixed history, that is rare."""
        names = self._names(_WRITING, 6)
        for _ in range(2):
            names += [self._random.choice(["add_partition", "change_hash"]), *self._names(_WRITING, 5), "compact"]
        return names

    def _names(self, weights: dict[str, float], count: int) -> list[str]:
        return self._random.choices(list(weights), list(weights.values()), k=count)

    @property
    def _model(self) -> Topic:
        return self._operations.model

    # -- writing -----------------------------------------------------------------------------------------------------

    def append(self) -> Step:
        if self._model.key_hash is not None and self._random.random() < 0.7:
            return *self._batch(), "kafka"
        return *self._batch(), "http" if self._random.random() < self._http_share else "python"

    def append_in_transaction(self) -> Step | None:
        if self._model.is_plain:
            return None
        return self._random.choice(PRODUCERS), *self._batch(), self._random.choice(["NONE", "LZ4"])

    def end_transaction(self) -> Step | None:
        producers = sorted({producer for log in self._model.logs for producer in log.transactions})
        if not producers:
            return None
        return self._random.choice(producers), self._random.choice(["commit", "abort"])

    def _batch(self) -> tuple[int, list[Draft]]:
        model = self._model
        counts = [1, 2] if model.is_plain else [1, 1, 1, 1, 2, 2, 3, 6]
        drafts = [self._draft() for _ in range(self._random.choice(counts))]
        keys = [key for key, _ in drafts if key is not None]
        if model.key_hash is None or not keys:
            return self._random.randrange(len(model.logs)), drafts

        is_late = model.orders_late_writes and self._random.random() < 0.3
        homes = {key: PARTITIONERS[model.key_hash](key.encode(), len(model.logs) - is_late) for key in keys}
        partition = homes[keys[0]]
        return partition, [(key, padding) for key, padding in drafts if homes.get(key, partition) == partition]

    def _draft(self) -> Draft:
        random = self._random
        if self._model.is_plain:
            return None, random.choice([0, 100])
        padding = random.choice([0, 0, 0, 100, 100, 2500])
        if not self._model.is_compacted and random.random() < self._keyless_share:
            return None, padding
        return random.choice(self._keys), None if random.random() < self._tombstone_share else padding

    # -- administration ----------------------------------------------------------------------------------------------

    def create(self) -> Step:
        if not self._moves_keys and self._random.random() < 0.8:
            return (self._random.choice(["plain", "plain", "batch"]),)
        return "batch", self._random.choice([1, 2, 2, 2, 3]), self._random.choice(list(PARTITIONERS))

    def convert(self) -> Step | None:
        return () if self._model.is_plain else None

    def add_partition(self) -> Step | None:
        return () if len(self._model.logs) < _PARTITIONS_MAX else None

    def change_hash(self) -> Step | None:
        if self._model.key_hash is None:
            return None
        return ("crc32" if self._model.key_hash == "murmur2" else "murmur2",)

    def change_setting(self) -> Step:
        name = self._random.choice(list(_SETTINGS))
        return name, self._random.choice(_SETTINGS[name])

    def change_policy(self) -> Step:
        return (self._random.choice(["delete", None] if self._model.is_compacted else ["compact", "compact,delete"]),)

    def compact(self) -> Step:
        """Tombstones expire only in the longer time."""
        return (4 if self._moves_keys else 2,)

    def wait(self) -> Step:
        return (round(self._random.uniform(0, 3), 2),)

    def delete_records(self) -> Step | None:
        """Up to an early record. One more than its offset is inside its frame, if it had one."""
        partition = self._random.randrange(len(self._model.logs))
        records = self._model.logs[partition].records
        if self._model.policy == "compact" or not records:
            return None
        return partition, self._random.choice(records[:6]).offset + self._random.randrange(2)

    def expire(self) -> Step | None:
        return None if self._model.policy == "compact" else (self._random.choice(["3s", "10s"]),)

    def restart(self) -> Step:
        return self._random.choice(["restart", "kill", "cut_power"]), self._random.choice([0, -1])
