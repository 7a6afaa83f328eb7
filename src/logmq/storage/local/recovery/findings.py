"""The result of recovering local files, for the banner and for the log."""

from collections.abc import Iterator, Sequence

from logmq.diagnostics.log_relay import logger
from logmq.model import OFFSETS_TOPIC, TopicMetadata
from logmq.storage.local.names import META
from logmq.storage.local.recovery.inventory import RecoveryReport

_log = logger("logmq.recovery")

_NAMES_MAX = 5
"""Topics that the banner names."""


def recovery_summary(report: RecoveryReport) -> str:
    """One line for the banner."""
    if report.new:
        return "a new directory"
    aside = {**report.torn_files, **report.set_aside}
    if report.clean and not aside:
        return "nothing to do"
    facts = [
        (report.checkpoint_missing, "no checkpoint, the ends of logs were read from the logs"),
        (report.journal_missing, "no journal"),
        (report.replayed_commits, f"{_count(report.replayed_commits, 'commit')} taken from the journal"),
        (report.undone_commits, f"{_count(report.undone_commits, 'unfinished commit')} undone"),
        (report.cut_bytes, f"{_count(sum(report.cut_bytes.values()), 'byte')} of unfinished commits cut"),
        (report.found_bytes, f"{_count(sum(report.found_bytes.values()), 'byte')} found that only the logs had"),
        (report.restored_segments, f"{_count(len(report.restored_segments), 'file')} of internal tables restored"),
        (report.repaired_indexes, f"indexes repaired: {len(report.repaired_indexes)}"),
        (report.repaired_journals, f"{_count(len(report.repaired_journals), 'journal header')} repaired"),
        (report.checkpoint_damaged, "the checkpoint was damaged and has been rebuilt"),
        (report.missing_commits, f"{len(report.missing_commits)} COMMITS LOST from the journal"),
        (aside, f"{_count(sum(aside.values()), 'byte')} SET ASIDE in *.torn files: look at them, then delete them"),
        (report.damaged, f"{len(report.damaged)} DAMAGED RANGES, see the log"),
        (report.missing, f"{len(report.missing)} MISSING RANGES, see the log"),
    ]
    return "; ".join(text for there, text in facts if there)


def found_facts(topics: Sequence[TopicMetadata], *, is_known: bool) -> Iterator[tuple[str, str]]:
    """What the banner says of topics that `meta.sqlite` did not have; `is_known` says whether there was such a file."""
    if not topics:
        return
    names = [topic.name for topic in topics]
    gone = ["the settings of these topics"] if is_known else ["settings of topics", "users", "access rules"]
    if not is_known and OFFSETS_TOPIC not in names:
        gone.append("committed offsets")
    if any(topic.partition_count > 1 and not topic.internal for topic in topics):
        gone.append("the order of keys that moved when partitions were added")
    _log.warning("topics are known by their logs alone", extra={"topics": names, "gone": gone})
    more = f" and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else ""
    yield "found", f"{', '.join(names[:_NAMES_MAX])}{more}, known by their logs alone"
    yield "gone", f"{', '.join(gone)}; to have them back, stop the broker and put your last {META} back"


def report_loss(reason: str, epoch: int) -> tuple[str, str]:
    """Log why the newest data may have been lost, and return the same for the banner."""
    consequence = "consumers rejoin their groups, and transactional producers are fenced"
    _log.warning(f"the newest data may have been lost: {consequence}", extra={"reason": reason, "epoch": epoch})
    return "epoch", f"{reason}, so {consequence}"


def _count(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' * (count != 1)}"


def report_recovery(report: RecoveryReport) -> None:
    """Log each finding of the recovery on its own line."""
    for problem, ranges in (("are damaged", report.damaged), ("are missing", report.missing)):
        for one in ranges:
            _log.error(
                f"records {problem} and cannot be served",
                extra={
                    "partition": str(one.partition),
                    "first_offset": one.first_offset,
                    "next_offset": one.next_offset,
                },
            )
    if report.missing_commits:
        _log.error(
            "commits cannot be read from the journal any more",
            extra={"first": report.missing_commits[0], "last": report.missing_commits[-1]},
        )
    for name, size in report.cut_bytes.items():
        _log.warning("cut bytes of an unfinished commit", extra={"file": name, "bytes": size})
    for name, size in report.found_bytes.items():
        _log.warning("found records that only the log had", extra={"file": name, "bytes": size})
    for name, size in report.set_aside.items():
        _log.error("set aside bytes that may or may not be records", extra={"file": name, "bytes": size})
    for name in report.repaired_journals:
        _log.warning("repaired a damaged journal header", extra={"file": name})
    for name in report.repaired_indexes:
        _log.warning("repaired an index", extra={"file": name})
    for name in report.unknown_files:
        _log.warning("a file belongs to no topic and was left alone", extra={"file": name})
