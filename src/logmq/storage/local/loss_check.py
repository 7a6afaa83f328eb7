"""Opens the epoch of a single broker, and decides whether the directory may have lost its newest data.

No file can say that it is an older copy, so the broker records what copying changes: the inodes of its journal files,
and the inode and change time of an empty file, `seal`. If they are as recorded, these are the very files that it wrote.
That rules out a loss only if every acknowledged write was on disk, so without `sync=always` they are recorded at a
clean stop rather than at the start.

A snapshot of a file system or a disk keeps all of this. Whoever rolls one back has to delete `seal`.
"""

import os
from collections.abc import Collection, Mapping, Sequence

import msgspec
from msgspec import Struct

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import DiskFull
from logmq.limits import PRODUCER_ID_BLOCK_SIZE
from logmq.model import TopicMetadata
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
from logmq.storage.local.files import Directory
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.names import META, SEAL, parse_journal
from logmq.storage.local.refusal import NO_SPACE
from logmq.storage.local.store import LocalStore

_log = logger("logmq.recovery")


class _History(Struct, frozen=True):
    """The entry `HISTORY`."""

    ends: Mapping[int, TopicEnds]
    files: Mapping[str, str] | None
    """What identifies the files, by name. None while the broker runs without `sync=always`."""


class LossCheck:
    """The epoch of one run of the broker."""

    def __init__(self, directory: Directory, meta: SqliteMeta, store: LocalStore, config: Config) -> None:
        self._directory = directory
        self._meta = meta
        self._store = store
        self._syncs_always = config.sync.name == "always"

    async def open_epoch(self, now_ms: int, found: Collection[TopicMetadata], *, had_meta: bool) -> str | None:
        """Give the recovered store its epoch. Returns why data may have been lost; None if none was.

        `found` are the topics that only their logs knew. Durability: the epoch is stored, unless the disk is full.
        Raises: Unavailable, SyncFailed, OSError.
        """
        entries = await self._meta.entries(ENTRY_KIND)
        topics = await self._meta.topics()
        last = decode_current(entries)
        history = msgspec.json.decode(entries[HISTORY], type=_History) if HISTORY in entries else None
        reason = self._reason_for_loss(history, topics) if had_meta else f"{META} was missing"
        current = next_epoch(last.current, now_ms, after_loss=reason is not None)
        loss = last.loss
        if reason is not None:
            time_ms = max(now_ms, loss.time_ms) if had_meta or found else 0
            loss = loss.followed_by(current, await self._first_producer_id(now_ms), time_ms)
        # Records that the history does not cover may be marked with any epoch, so they count as those of epoch 0.
        uncovered = {topic.id for topic in (topics if history is None else found)}
        earlier = {} if history is None else history.ends
        ends = {
            topic.id: self._ends(topic, earlier.get(topic.id, ()), 0 if topic.id in uncovered else last.current)
            for topic in topics
        }
        self._store.enter_epoch(Epochs(current, loss, ends), topics)
        await self._record(is_sealed=self._syncs_always)
        return reason

    async def close(self) -> None:
        """Close the store, and record that nothing is lost if its last sync has made that certain."""
        await self._store.close()
        if not self._syncs_always and self._store.epochs.ends is not None and self._store.is_synced:
            await self._record(is_sealed=True)

    def _reason_for_loss(self, history: _History | None, topics: Sequence[TopicMetadata]) -> str | None:
        files = self._identify_files()
        if history is None:  # the directory is from an earlier version or a migration; a restore creates a seal
            return "the directory was restored" if SEAL in files else None
        if history.files is None:
            return "the broker ran without sync=always and did not stop cleanly"
        if not history.files.items() <= files.items():
            return "the directory was restored, copied or changed"
        for topic in topics:
            for partition, ends in zip(topic.partitions(), history.ends.get(topic.id, ()), strict=False):
                if ends and self._store.bounds(partition).high_watermark < ends[-1].offset:
                    return f"{partition} is shorter than it was"
        return None

    def _identify_files(self) -> dict[str, str]:
        with os.scandir(self._directory.path) as entries:
            found = {one.name: one.stat() for one in entries if one.name == SEAL or parse_journal(one.name) is not None}
        return {
            name: f"{stat.st_ino} {stat.st_ctime_ns}" if name == SEAL else str(stat.st_ino)
            for name, stat in found.items()
        }

    def _ends(self, topic: TopicMetadata, earlier: TopicEnds, epoch: int) -> TopicEnds:
        """The ends of a topic's epochs, now that `epoch` has ended too."""
        return [
            with_end(
                earlier[one.index] if one.index < len(earlier) else (),
                EpochEnd(epoch, self._store.bounds(one).high_watermark),
            )
            for one in topic.partitions()
        ]

    async def _first_producer_id(self, now_ms: int) -> int:
        """An id above those of all earlier producers and below those of later ones: see broker/producer_ids.py."""
        by_clock = now_ms * PRODUCER_ID_BLOCK_SIZE
        try:
            return await self._meta.take_producer_ids(0, by_clock)
        except DiskFull:
            return by_clock

    async def _record(self, *, is_sealed: bool) -> None:
        """Store the epoch. A full disk must not prevent the start, so then the next start repeats this one's work."""
        epochs = self._store.epochs
        try:
            if not (self._directory.path / SEAL).exists():
                self._directory.create(SEAL).close()
                self._directory.sync_names()
            history = _History(epochs.ends or {}, self._identify_files() if is_sealed else None)
            entries = {CURRENT: encode_current(epochs), HISTORY: msgspec.json.encode(history).decode()}
            await self._meta.change_entries(ENTRY_KIND, entries)
        except (DiskFull, OSError) as error:
            if isinstance(error, OSError) and error.errno not in NO_SPACE:
                raise
            _log.warning("the epoch cannot be stored, as the disk is full", extra={"epoch": epochs.current})
