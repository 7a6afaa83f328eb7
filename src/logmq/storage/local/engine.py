"""Opens a data directory: its topics and users, then their logs, and what the files have beyond that."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack

from logmq.config import Config, SyncMode
from logmq.diagnostics.log_relay import logger
from logmq.errors import DiskFull, StartupError
from logmq.model import TopicMetadata
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.storage.conversion import specs_with_copies
from logmq.storage.epochs import ENTRY_KIND
from logmq.storage.first_release import postpone_compaction
from logmq.storage.local.confirmation import Confirmation, require_confirmation
from logmq.storage.local.files import Directory, SyncFailed
from logmq.storage.local.foreign_files import set_foreign_files_aside
from logmq.storage.local.loss_check import LossCheck
from logmq.storage.local.meta import SqliteMeta, finish_drops
from logmq.storage.local.names import COMPACTED, DATE, META, RESTORING, parse_segment, stored_partition
from logmq.storage.local.recovery.findings import found_facts, recovery_summary, report_loss, report_recovery
from logmq.storage.local.refusal import NameCollides
from logmq.storage.local.reserve import BASE_SIZE_MAX
from logmq.storage.local.reserve_file import release
from logmq.storage.local.store import LocalStore
from logmq.storage.sole_member import SoleMember

_log = logger(__name__)


class LocalEngine:
    """`Engine` on the files of one directory. Created by `open`."""

    def __init__(
        self, meta: SqliteMeta, store: LocalStore, membership: SoleMember, facts: Sequence[tuple[str, str]]
    ) -> None:
        self.meta = meta
        self.store = store
        self.membership = membership
        self.facts = facts

    @classmethod
    async def open(
        cls,
        directory: Directory,
        config: Config,
        address: tuple[str, int],
        stack: AsyncExitStack,
        on_failure: Callable[[BaseException], None],
        clock: Clock = SYSTEM_CLOCK,
        *,
        opens_epoch: bool = True,
    ) -> LocalEngine:
        """Open and recover a locked directory; `stack` closes what is in it.

        `address` is where clients reach this broker. `on_failure` is called on the event loop when a sync has failed:
        nothing can be acknowledged any more. A command that has no clients opens no epoch. Raises: StartupError.
        """
        if (config.data_dir / RESTORING).exists():
            raise StartupError(
                f"a restore into {config.data_dir} was interrupted: run the same `logmq restore` again, or start the"
                " broker with --backup and --backup-restore"
            )
        release(directory, BASE_SIZE_MAX, allows_less=True)  # for recovery; the broker takes back what is left
        is_known = (config.data_dir / META).exists()
        meta = SqliteMeta(config.data_dir, config, clock, on_failure)
        stack.push_async_callback(meta.close)
        if meta.ignores_case:
            await _check_shared_files(meta, directory)
        await finish_drops(meta, directory)  # before recovery, to which the files would be unknown
        try:
            if is_known and await _is_of_first_release(meta, directory):
                await postpone_compaction(meta)
            found = await _find_topics(meta, directory, config, clock.now_ms())
            specs = [spec for topic in await meta.topics() for spec in specs_with_copies(topic)]
            newer = {partition for topic in found for partition in topic.partitions()}
            store = LocalStore.open(directory, specs, config, clock, on_failure, newer)
            loss_check = LossCheck(directory, meta, store, config)
            stack.push_async_callback(loss_check.close)
            await meta.raise_log_ids(store.log_id_max)
            loss = await loss_check.open_epoch(clock.now_ms(), found, had_meta=is_known) if opens_epoch else None
        except (OSError, SyncFailed, NameCollides, DiskFull) as error:
            raise StartupError(f"{config.data_dir} cannot be recovered: {error}") from error
        store.finish_drops_of(meta)
        if opens_epoch:
            store.suspend_deletion(Confirmation(directory.path, store.metrics.problems).is_awaited)
        report_recovery(store.report)
        membership = SoleMember(*address, config.node_id)
        facts = [*_facts(config, store, found, is_known=is_known)]
        if loss is not None and (is_known or found):  # a new directory has nothing to lose
            facts.append(report_loss(loss, store.epochs.current))
        return cls(meta, store, membership, tuple(facts))

    @property
    def is_drained(self) -> bool:
        """False: a single broker cannot be drained."""
        return False

    def refuse_writes(self, reason: str | None) -> None:
        """Refuse all changes and fail the readiness check with this reason; with None, stop doing so."""
        self.store.refusal = reason
        self.meta.refusal = reason
        self.membership.outage = reason

    async def leave(self) -> None:
        """Do nothing, since there is no other broker to hand over to."""

    def give_up(self) -> None:
        """Do nothing: appends wait only for the disk, which answers or ends the broker."""


async def open_meta(config: Config, stack: AsyncExitStack) -> SqliteMeta:
    """Open only the topics and users of a directory that no broker uses. Raises: StartupError."""
    directory = Directory(config.data_dir)
    stack.callback(directory.close)
    set_foreign_files_aside(directory)
    meta = SqliteMeta(config.data_dir, config, SYSTEM_CLOCK)
    stack.push_async_callback(meta.close)
    return meta


async def _check_shared_files(meta: SqliteMeta, directory: Directory) -> None:
    """Refuse to open topics that share their files, as when the directory was copied from Linux to macOS.

    Recovery would write the records of one into the log of the other. If the user has moved the files away, as the
    error suggests, the topics are deleted. Raises: StartupError.
    """
    by_name: dict[str, list[TopicMetadata]] = {}
    for topic in (*await meta.topics(), *await meta.dropping()):
        by_name.setdefault(topic.name.lower(), []).append(topic)
    for sharing in (topics for topics in by_name.values() if len(topics) > 1):
        names = " and ".join(repr(topic.name) for topic in sharing)
        stored = {stored_partition(topic.partitions()[0]).topic.lower() for topic in sharing}
        files = [
            name for name in directory.sizes() if (one := parse_segment(name)) and one.stored.topic.lower() in stored
        ]
        if files:
            raise StartupError(
                f"topics {names} share their files in {directory.path}, because its file system ignores case. Nothing"
                " was changed. To keep them, use the directory on a case-sensitive file system (copy it again, if it is"
                " a copy). To delete them and serve the other topics, move these files out of it: "
                + " ".join(sorted(files))
            )
        _log.warning("deleting topics that shared their files, which are gone", extra={"topics": names})
        for topic in sharing:
            await meta.begin_drop(topic.name)


async def _is_of_first_release(meta: SqliteMeta, directory: Directory) -> bool:
    """Each later release leaves one of these files or an epoch."""
    has_later_file = any((directory.path / name).exists() for name in (DATE, COMPACTED))
    return not has_later_file and not await meta.entries(ENTRY_KIND)


async def _find_topics(meta: SqliteMeta, directory: Directory, config: Config, now_ms: int) -> list[TopicMetadata]:
    """Add to `meta` the topics that have logs in the directory but are unknown to it, and return them.

    If there are any, retention and compaction wait for the operator's confirmation.
    """
    names = directory.names()
    if not any(map(parse_segment, names)):
        return []
    from logmq.storage.local.recovery.found_topics import find_topics  # noqa: PLC0415

    if any("~" in name for name in names):
        from logmq.storage.local.recovery.copies import resolve_unknown_copies  # noqa: PLC0415

        resolve_unknown_copies(directory, [*await meta.topics(), *await meta.dropping()])
    found = await find_topics(meta, directory, config, now_ms)
    if found and any(one.settings.has_retention or one.settings.is_compacted for one in await meta.topics()):
        require_confirmation(directory, f"{META} was missing, or older than the logs")
    return found


def _facts(
    config: Config, store: LocalStore, found: Sequence[TopicMetadata], *, is_known: bool
) -> Iterator[tuple[str, str]]:
    yield "data", str(config.data_dir.absolute())
    yield "sync", _promise(config.sync)
    yield "recovery", recovery_summary(store.report)
    yield from found_facts(found, is_known=is_known)


def _promise(mode: SyncMode) -> str:
    """What an acknowledgement means."""
    if mode.name == "always":
        return "always: OK means that the message survives a power cut"
    if mode.name == "never":
        return "never: OK does NOT mean that the message survives a power cut; the system writes when it likes"
    return f"every {mode}: OK comes at once; a power cut may take the last {mode} of messages"
