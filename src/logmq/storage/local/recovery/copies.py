"""The files that a topic conversion leaves behind under the name of a copy, such as `orders~000000000000002a.log`.

Normally `meta.sqlite` says what they are, and `finish_switches` gives them the topic's name (local/switching.py). If
`meta.sqlite` was lost or is older, `resolve_unknown_copies` decides from the files alone:

    every partition's copy reaches the end of its plain log    the copies become the topic's logs
    otherwise                                                  the topic keeps its logs

Such a decision deletes no records. The logs that lose are renamed to `.torn` files, which every start reports.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec import Struct

from logmq.diagnostics.log_relay import logger
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.codec import CODECS
from logmq.storage.conversion import copy_partition, original_of
from logmq.storage.local.files import Files
from logmq.storage.local.index import HEADER_SIZE, log_id_of
from logmq.storage.local.names import index_name, log_name, parse_segment, stored_partition, unused_torn_name
from logmq.storage.local.recovery.chain import open_journal_files, read_chain
from logmq.storage.local.recovery.repair import read_records

_log = logger(__name__)


class _LogFiles(Struct):
    """The names of one log's files. Logs and indexes are by base offset."""

    logs: dict[int, str] = {}
    indexes: dict[int, str] = {}
    torn: list[str] = []


def finish_switches(
    files: Files, log_ids: Mapping[TopicPartition, int], forget: Callable[[str], None] = lambda _: None
) -> None:
    """Replace the plain logs of these partitions by their copies with these ids, where such copies still exist.

    `forget` is called with each file name that has changed. It is safe to interrupt and repeat this.
    Raises: OSError, SyncFailed.
    """
    found = _list_files(files)
    moving: dict[TopicPartition, _LogFiles] = {}
    for partition, log_id in log_ids.items():
        copy, own = found[copy_partition(partition, log_id)], found[stored_partition(partition)]
        obsolete = list(copy.torn)  # a crash may have torn a copy
        if _is_stale(files, copy, own, log_id):
            _set_aside(files, partition, copy)
        elif copy.logs:
            moving[partition] = copy
            if not _is_converted(files, own, log_id):
                obsolete += [*own.logs.values(), *(one for one in own.indexes.values() if _id_in(files, one) != log_id)]
        for name in obsolete:
            files.unlink(name)
            forget(name)
    files.sync_names()
    indexes = {name: index_name(one, base) for one, copy in moving.items() for base, name in copy.indexes.items()}
    logs = {name: log_name(one, base) for one, copy in moving.items() for base, name in copy.logs.items()}
    for renames in (indexes, logs):
        for old, new in renames.items():
            files.rename(old, new)
            forget(old)
        files.sync_names()


def resolve_unknown_copies(files: Files, topics: Sequence[TopicMetadata]) -> None:
    """Adopt or set aside the copies that none of these topics has. Raises: OSError, SyncFailed."""
    known = {topic.name: topic for topic in topics}
    copies: dict[str, list[tuple[TopicPartition, int]]] = defaultdict(list)
    for stored in sorted(_list_files(files)):
        if (original := original_of(stored)) is not None:
            topic = known.get(original[0].topic)
            if topic is None or original[1] not in (*topic.log_ids, *topic.new_log_ids):
                copies[original[0].topic].append(original)
    for name, originals in copies.items():
        found, topic, latest = _list_files(files), known.get(name), dict(originals)
        may_switch = topic is None or (
            topic.format is Format.PLAIN and not topic.new_log_ids and max(topic.log_ids) < min(latest.values())
        )
        is_adopted = may_switch and _are_complete(files, found, name, latest)
        for partition, log_id in originals:
            if not is_adopted or log_id != latest[partition]:
                _set_aside(files, partition, found[copy_partition(partition, log_id)])
            elif not _is_converted(files, found[partition], log_id) and found[partition].logs:
                _set_aside(files, partition, found[partition])
        if is_adopted:
            _log.warning("finishing a conversion that meta.sqlite does not record", extra={"topic": name})
            finish_switches(files, latest)


def _are_complete(
    files: Files,
    found: Mapping[TopicPartition, _LogFiles],
    topic: str,
    log_ids: Mapping[TopicPartition, int],
) -> bool:
    """Whether these copies of a topic's logs have all the records that are left under the topic's own name."""
    journal_ends = _journal_ends(files)  # after a power cut, a plain log's file may lack its last records
    for partition in {*log_ids, *(one for one in found if one.topic == topic)}:
        own = found.get(partition, _LogFiles())
        if partition not in log_ids:  # fine only if the switch has renamed it already
            if not _has_batches(files, own) and any(files.open(name).size() for name in own.logs.values()):
                return False
            continue
        log_id = log_ids[partition]
        copy, own_ids = found[copy_partition(partition, log_id)], {_id_in(files, one) for one in own.indexes.values()}
        if not copy.logs or _is_stale(files, copy, own, log_id) or max(own_ids, default=0) > log_id:
            return False
        if own.logs and not _is_converted(files, own, log_id):
            ends = [base + files.open(name).size() for base, name in own.logs.items()]
            ends += [journal_ends.get(one, 0) for one in own_ids]
            last = max(copy.logs)
            if max(_batch_ends(files, copy.logs[last]), default=last) < max(ends):
                return False
    return True


def _journal_ends(files: Files) -> dict[int, int]:
    """The offset up to which the journal has records of each log, by log id."""
    ends: dict[int, int] = {}
    for chained in read_chain(open_journal_files(files), None).records:
        for part in chained.record.parts:
            ends[part.log_id] = max(part.first_offset + part.offset_count, ends.get(part.log_id, 0))
    return ends


def _is_stale(files: Files, copy: _LogFiles, own: _LogFiles, log_id: int) -> bool:
    """Whether a copy is left over from a switch that has finished, as in a backup that never deletes files.

    A switch renames all indexes before the first log, and never renames a log over another one.
    """
    is_in_the_way = copy.indexes or copy.logs.keys() & own.logs.keys()
    return bool(is_in_the_way) and _is_converted(files, own, log_id)


def _is_converted(files: Files, own: _LogFiles, log_id: int) -> bool:
    """Whether the logs under the topic's own name have come from the copy with this id. The indexes tell, if any."""
    ids = {_id_in(files, own.indexes[base]) for base in own.logs if base in own.indexes} - {0}
    return log_id in ids if ids else _has_batches(files, own)


def _has_batches(files: Files, log: _LogFiles) -> bool:
    return any(next(_batch_ends(files, name), 0) for name in log.logs.values())


def _batch_ends(files: Files, name: str) -> Iterator[int]:
    """The offset after each batch of a file, up to the first bytes that are not a valid batch."""
    file = files.open(name)
    for found in read_records(file, CODECS[Format.BATCH], 0, file.size()):
        for position, header in batches.headers(found.data):
            if not batches.matches_checksum(found.data, position):
                return
            yield header.next_offset


def _id_in(files: Files, index: str) -> int:
    return log_id_of(files.open(index).read_at(0, HEADER_SIZE))


def _set_aside(files: Files, partition: TopicPartition, log: _LogFiles) -> None:
    """Rename a log's segments to `.torn` files of the partition, and delete its indexes."""
    sizes = files.sizes()
    for base, name in log.logs.items():
        if sizes[name]:
            new = unused_torn_name(partition, base, sizes)
            files.rename(name, new)
            _log.warning("set aside a log that a conversion left behind", extra={"file": new, "bytes": sizes[name]})
        else:
            files.unlink(name)
    files.sync_names()
    for name in log.indexes.values():
        files.unlink(name)
    files.sync_names()


def _list_files(files: Files) -> defaultdict[TopicPartition, _LogFiles]:
    """The files of all logs, by their partitions as they appear in file names."""
    found: defaultdict[TopicPartition, _LogFiles] = defaultdict(_LogFiles)
    for name in files.sizes():
        if (parsed := parse_segment(name)) is not None:
            log = found[parsed.stored]
            if parsed.kind == "torn":
                log.torn.append(name)
            else:
                (log.logs if parsed.kind == "log" else log.indexes)[parsed.base_offset] = name
    return found
