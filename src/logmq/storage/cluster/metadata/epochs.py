"""Opens a new epoch (storage/epochs.py) when a cluster continues without its newest data.

    entries/epoch/current          the epoch and the last loss, as on a single broker
    entries/epoch/history          empty; says that an epoch of this cluster has ended
    entries/epoch/ends/<topic id>  JSON: where earlier epochs ended in each partition of the topic

Each topic has an entry of its own, since etcd limits the size of a value. This module does no I/O.
"""

import json
from collections.abc import Iterable, Mapping

import msgspec

from logmq.limits import LOG_IDS_PER_MS
from logmq.model import TopicMetadata
from logmq.storage.cluster.formats import COUNTERS, ENTRIES
from logmq.storage.cluster.metadata.meta import topics_in
from logmq.storage.epochs import (
    CURRENT,
    ENTRY_KIND,
    HISTORY,
    EpochEnd,
    Epochs,
    TopicEnds,
    decode_current,
    encode_current,
    next_epoch,
    with_end,
)

_PREFIX = f"{ENTRIES}{ENTRY_KIND}/"
_ENDS = "ends/"


def decode_epochs(entries: Mapping[str, str]) -> Epochs:
    """The epochs according to a cluster's entries of `ENTRY_KIND`."""
    epochs = decode_current(entries)
    if HISTORY not in entries:
        return epochs
    ends = {
        int(key.removeprefix(_ENDS)): msgspec.json.decode(text, type=list[list[EpochEnd]])
        for key, text in entries.items()
        if key.startswith(_ENDS)
    }
    return Epochs(epochs.current, epochs.loss, ends)


def epochs_in(values: Mapping[str, str]) -> Epochs:
    """The epochs according to a cluster's metadata."""
    return decode_epochs({key.removeprefix(_PREFIX): text for key, text in values.items() if key.startswith(_PREFIX)})


def lost_from(epochs: Epochs, topics: Iterable[TopicMetadata]) -> dict[int, int]:
    """By log id, the offset at which each log ended when the cluster last lost data."""
    return {
        log_id: end.offset
        for topic in topics
        for index in range(topic.partition_count)
        if (end := epochs.end_of(epochs.loss.epoch - 1, topic, index)) is not None
        for log_id in _logs_of(topic, index)
    }


def with_new_epoch(values: Mapping[str, str], log_ends: Mapping[int, int], now_ms: int) -> dict[str, str]:
    """The metadata after a loss. Its counter of producer ids must already be above all that were given out."""
    last = epochs_in(values)
    counters = json.loads(values[COUNTERS])
    # Clients may know the ids of lost topics, also from an earlier restore of the same backup.
    counters["log_id"] = max(counters["log_id"], now_ms * LOG_IDS_PER_MS)
    current = next_epoch(last.current, now_ms, after_loss=True)
    loss = last.loss.followed_by(current, counters["producer_id"], max(now_ms, last.loss.time_ms))

    new = {key: text for key, text in values.items() if not key.startswith(_PREFIX)}
    new[COUNTERS] = json.dumps(counters)
    new[_PREFIX + CURRENT] = encode_current(Epochs(current, loss))
    new[_PREFIX + HISTORY] = ""
    for topic in topics_in(values):
        new[f"{_PREFIX}{_ENDS}{topic.id}"] = msgspec.json.encode(_ends(topic, last, log_ends)).decode()
    return new


def _ends(topic: TopicMetadata, last: Epochs, log_ends: Mapping[int, int]) -> TopicEnds:
    """The ends of a topic's epochs, now that the last one has ended too."""
    # Until its first loss, a cluster marks batches with epoch 0, even if a migration has brought another one.
    epoch = 0 if last.ends is None else last.current
    earlier = dict(enumerate((last.ends or {}).get(topic.id, ())))
    ends = []
    for index in range(topic.partition_count):
        offset = max(log_ends.get(log_id, 0) for log_id in _logs_of(topic, index))
        ends.append(with_end(earlier.get(index, ()), EpochEnd(epoch, offset)))
    return ends


def _logs_of(topic: TopicMetadata, index: int) -> list[int]:
    """A partition's log, and during a conversion its copy."""
    return [topic.log_ids[index], *topic.new_log_ids[index : index + 1]]
