"""Epochs, by which a broker recognises what it handed out before it lost its newest data (decision 18).

Each start of a single broker opens an epoch, and records where every partition ended before it. A client that has an
offset and the epoch in which it got it can therefore ask whether the log still leads there:

    before the restore   | epoch 100: offsets 0 to 14 |                a reader is at offset 15 of epoch 100
    after it             | epoch 100: 0 to 4 | epoch 160: 5 to 34 |    epoch 100 ended at 5, so it continues there

These are the leader epochs of Kafka's protocol (KIP-101, KIP-320). Their numbers come from the clock, because an older
copy of a directory cannot know which ones were used after it was made.

A start that may have lost data also records a `Loss`, which ends the memberships and transactions from before it.
No leader of a cluster removes what another one has shown, so a cluster opens an epoch only after a loss.

This module does no I/O and reads no clock.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec import Struct

from logmq.limits import EPOCH_ENDS_MAX
from logmq.model import Boundary, TopicMetadata

ENTRY_KIND = "epoch"
CURRENT, HISTORY = "current", "history"
"""The keys of the entries in `Meta`. A cluster keeps its history in another form: cluster/metadata/epochs.py."""

_FIRST_SECOND = 1_767_225_600
"""The start of 2026, from which epochs count seconds."""
_CLOCK_EPOCH_MAX = 2_000_000_000
"""Kafka's epochs have 31 bits. A clock that is further ahead than this is ignored."""


class Loss(Struct, frozen=True):
    """The last start at which the newest data may have been lost. The default stands for none."""

    epoch: int = 0
    """The epoch that this start opened."""
    first_producer_id: int = 0
    """Producers with smaller ids are from before it."""
    time_ms: int = 0
    """When it was. 0 if the directory was new, so that the schema registry counts its ids from 1."""
    first_epoch: int = 0
    """The epoch of the first loss, if there was one before this. Releases before 0.12 do not record it."""

    def followed_by(self, epoch: int, first_producer_id: int, time_ms: int) -> Loss:
        """The next loss."""
        first_epoch = self.first_epoch or (self.epoch if self.time_ms else 0)
        return Loss(epoch, first_producer_id, time_ms, first_epoch)


class EpochEnd(NamedTuple):
    """The records before `offset` were written in `epoch` or earlier."""

    epoch: int
    offset: int


type TopicEnds = Sequence[Sequence[EpochEnd]]
"""For each partition of a topic, the ends of the epochs in which it grew, in ascending order."""


class Epochs(Struct, frozen=True):
    """The current epoch, and what became of the earlier ones. It does not change while a broker runs."""

    current: int = 0
    loss: Loss = Loss()
    ends: Mapping[int, TopicEnds] | None = None
    """By topic id. None if no epoch has ever ended, as in a cluster that never lost data."""

    def end_of(self, epoch: int, topic: TopicMetadata, index: int) -> EpochEnd | None:
        """Up to where a partition is still as it was in `epoch`; None if all of it is.

        The result has the latest epoch, up to the given one, in which the partition grew; 0 if there is none.
        """
        if self.ends is None or epoch >= self.current:
            return None
        return next((end for end in reversed(self._ends_of(topic, index)) if end.epoch <= epoch), EpochEnd(0, 0))

    def epoch_of(self, offset: int, topic: TopicMetadata, index: int) -> int:
        """The epoch in which a partition reached `offset`."""
        ends = (EpochEnd(0, 0), *self._ends_of(topic, index))
        return next((end.epoch for end in ends if end.offset >= offset), self.current)

    def is_written_after_loss(self, offset: int, topic: TopicMetadata, index: int) -> bool:
        """Whether the record at an offset may have taken the place of a lost one."""
        if not self.loss.time_ms:
            return False
        return self.epoch_of(offset + 1, topic, index) >= (self.loss.first_epoch or self.loss.epoch)

    def boundaries_of(self, topic: TopicMetadata) -> tuple[Boundary, ...]:
        """A topic's boundaries in this epoch. Records that have taken the offsets of lost ones come after them."""
        boundaries = []
        for boundary in topic.key_layout.boundaries:
            ends = boundary.ends
            if self.is_before_loss(boundary.epoch):
                kept = [self.end_of(boundary.epoch, topic, index) for index in range(len(ends))]
                ends = tuple([min(end, one.offset) if one else end for end, one in zip(ends, kept, strict=True)])
            boundaries.append(Boundary(ends, boundary.key_hash, self.current))
        return tuple(boundaries)

    def _ends_of(self, topic: TopicMetadata, index: int) -> Sequence[EpochEnd]:
        of_topic = (self.ends or {}).get(topic.id, ())
        return of_topic[index] if index < len(of_topic) else ()

    @property
    def follows_loss(self) -> bool:
        """Whether the current epoch began with a loss."""
        return self.ends is not None and 0 < self.loss.epoch == self.current

    def is_before_loss(self, epoch: int) -> bool:
        """Whether topics and records that a client saw in this epoch may have been lost since."""
        return 0 <= epoch < self.loss.epoch


def next_epoch(last: int, now_ms: int, *, after_loss: bool) -> int:
    """The number of the epoch that a start opens.

    Restarts within one second share an epoch, so that the numbers do not run ahead of the clock. The epoch after a loss
    is one ahead of it, and so differs from those of the lost runs.
    """
    seconds = now_ms // 1000 - _FIRST_SECOND
    return max(last, seconds if seconds <= _CLOCK_EPOCH_MAX else 0) + int(after_loss)


def with_end(ends: Sequence[EpochEnd], last: EpochEnd) -> list[EpochEnd]:
    """The ends of a partition's epochs after one more has ended. No earlier one reaches beyond it."""
    kept: list[EpochEnd] = []
    for epoch, offset in (*ends, last):
        if min(offset, last.offset) > (kept[-1].offset if kept else 0):
            kept.append(EpochEnd(epoch, min(offset, last.offset)))
    if len(kept) > EPOCH_ENDS_MAX:  # joining two epochs never sends a reader back by mistake
        kept[:2] = [EpochEnd(kept[0].epoch, kept[1].offset)]
    return kept


def encode_current(epochs: Epochs) -> str:
    """The entry `CURRENT`."""
    return msgspec.json.encode(Epochs(epochs.current, epochs.loss)).decode()


def decode_current(entries: Mapping[str, str]) -> Epochs:
    """The epoch that the entries of `ENTRY_KIND` name, without a history; epoch 0 if they name none."""
    return msgspec.json.decode(entries.get(CURRENT, "{}"), type=Epochs)
