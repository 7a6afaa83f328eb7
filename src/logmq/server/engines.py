"""Opens the configured storage engine and runs its background work. Only this module knows which engines exist."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import InvalidConfig, Unavailable
from logmq.runtime.clock import SYSTEM_CLOCK, Clock
from logmq.runtime.pacing import Backoff
from logmq.server.descriptors import descriptors_for_files
from logmq.storage.engine import ClusterTools, Engine, LogStore, Meta, SettingsCheck
from logmq.storage.life import Life
from logmq.storage.local import engine as local
from logmq.storage.local.file_systems import shared_type
from logmq.storage.local.files import Directory, SyncFailed
from logmq.storage.local.foreign_files import set_foreign_files_aside
from logmq.storage.local.inventory import inventory_of_directory
from logmq.storage.local.names import META

if TYPE_CHECKING:
    from logmq.storage.cluster.membership.admission import Prober
    from logmq.storage.cluster.recovery.database_rollback import LastSeen

_log = logger("logmq.server")

EXIT_BACKUP_BEHIND = 1
"""The broker has stopped cleanly, but only its data directory has the latest changes."""
EXIT_SYNC_FAILED = 74
"""EX_IOERR of sysexits.h: the disk failed. A restart alone will not help, so a supervisor should not retry."""
EXIT_TAKEN_OVER = 75
"""EX_TEMPFAIL: this broker was declared dead and others lead its lanes. `logmq serve` then rejoins by itself."""


type Fail = Callable[[BaseException, int], None]
"""Called on the event loop when nothing can be acknowledged any more, with the exit code."""


class Memory:
    """What a process keeps of its engine when it rejoins a cluster."""

    last_seen: LastSeen | None = None
    is_drained = False
    """Whether an operator has asked it to lead nothing."""

    def close(self) -> None:
        """Close the connections that were kept for the next membership."""
        if self.last_seen is not None:
            self.last_seen.connections.close()


def lock_directory(config: Config, stack: AsyncExitStack, descriptors: int | None = None) -> Directory | None:
    """The data directory, locked until `stack` ends; None in a cluster, which needs none. Raises: StartupError."""
    if config.cluster is not None or config.objects is not None:
        return None
    directory = Directory(
        config.data_dir,
        descriptors_for_files(config.connections_max, descriptors),
        is_temporary=config.sync.is_temporary,
    )
    stack.callback(directory.close)
    set_foreign_files_aside(directory)
    shared = shared_type(config.data_dir)
    if shared is not None:
        _log.warning(
            "the data directory is locked against other brokers on this machine only: it is on a network file system,"
            " so make sure that no other machine starts one on it",
            extra={"directory": str(config.data_dir.absolute()), "file_system": shared},
        )
    return directory


async def open_engine(
    config: Config,
    address: tuple[str, int],
    stack: AsyncExitStack,
    directory: Directory | None,
    stopping: asyncio.Event,
    fail: Fail,
    clock: Clock = SYSTEM_CLOCK,
    *,
    check: SettingsCheck,
    memory: Memory,
    life: Life,
    prober: Prober | None = None,
) -> Engine | None:
    """The engine for these settings, with what `lock_directory` returned; None if `stopping` is set first.

    `address` is where others reach this broker. `check` is called before anything is written.

    Raises: StartupError.
    """

    def on_failure(error: BaseException) -> None:
        _log.critical(
            "the disk failed, so the broker exits and acknowledges no more writes; check the disk, then restart it",
            extra={"reason": str(error)},
            exc_info=None if isinstance(error, SyncFailed | OSError) else error,
        )
        fail(error, EXIT_SYNC_FAILED)

    def on_lost(error: BaseException) -> None:
        _log.error("this broker is no longer a member of the cluster", extra={"reason": str(error)})
        fail(error, EXIT_TAKEN_OVER)

    # A rehearsal runs on a restored directory, with production's settings and `--backup none`.
    if config.backup_restore and config.backup is None and not (config.data_dir / META).exists():
        raise InvalidConfig("--backup-restore needs --backup, the address of the backup")
    if directory is not None and (inventory := inventory_of_directory(directory.path)) is not None:
        check(inventory)
    if config.backup is not None:
        if directory is None:
            raise InvalidConfig("--backup is for a single broker: back up a cluster with logmq cluster backup")
        return await _open_with_backup(directory, config, address, stack, stopping, on_failure, fail, clock, check)
    if directory is not None:
        return await local.LocalEngine.open(directory, config, address, stack, on_failure, clock)
    from logmq.storage.cluster.engine import ClusterEngine  # noqa: PLC0415
    from logmq.storage.cluster.recovery.database_rollback import LastSeen  # noqa: PLC0415 - an extra

    last_seen = memory.last_seen = memory.last_seen or LastSeen()
    opening = ClusterEngine.open(
        config,
        address,
        stack,
        on_lost,
        drained=memory.is_drained,
        salvages=True,
        last_seen=last_seen,
        life=life,
        prober=prober,
        check=check,
    )
    return await unless_stopped(opening, stopping)


async def _open_with_backup(
    directory: Directory,
    config: Config,
    address: tuple[str, int],
    stack: AsyncExitStack,
    stopping: asyncio.Event,
    on_failure: Callable[[BaseException], None],
    fail: Fail,
    clock: Clock,
    check: SettingsCheck,
) -> Engine | None:
    from logmq.storage.local.backup.continuous import ContinuousBackup  # noqa: PLC0415 - only a backup loads it

    backup = await unless_stopped(ContinuousBackup.prepare(directory, config, clock, check), stopping)
    if backup is None:
        return None
    engine = await local.LocalEngine.open(directory, config, address, stack, on_failure, clock)
    if config.backup_fence:
        backup.refuse_writes = engine.refuse_writes
        stack.callback(engine.refuse_writes, None)  # the clients are gone by then, and a clean stop is recorded

    async def close_backup() -> None:
        if not await backup.close():
            fail(Unavailable("the latest changes are not in the backup"), EXIT_BACKUP_BEHIND)

    stack.push_async_callback(close_backup)
    await backup.start(engine.store.backup_source())
    engine.store.backup_statistics = backup.statistics
    engine.facts = (*engine.facts, *backup.facts())
    return engine


async def open_meta(config: Config, stack: AsyncExitStack) -> Meta:
    """Open only the topics and users in an unused data directory, or in a cluster's etcd. Raises: StartupError."""
    if config.cluster is None:
        return await local.open_meta(config, stack)
    from logmq.storage.cluster import engine as cluster  # noqa: PLC0415 - an extra

    return await cluster.open_meta(config, stack)


def cluster_tools(cluster: str) -> ClusterTools:
    """The commands that a broker runs for an operator on the cluster at this address."""
    from logmq.storage.cluster.status import RemoteTools  # noqa: PLC0415 - an extra

    return RemoteTools(cluster)


async def check_cluster_services(config: Config, memory: Memory) -> None:
    """Check that the cluster's etcd and object store can be used. Raises: StartupError."""
    from logmq.storage.cluster import engine as cluster  # noqa: PLC0415 - an extra

    await cluster.check_services(config, memory.last_seen)


async def unless_stopped[T](opening: Coroutine[Any, Any, T], stopping: asyncio.Event) -> T | None:
    """The result of `opening`; None if `stopping` is set first, which cancels it: nothing was promised yet."""
    task = asyncio.create_task(opening)
    stopped = asyncio.create_task(stopping.wait())
    await asyncio.wait([task, stopped], return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    if task.done():
        return task.result()
    task.cancel()
    await asyncio.wait([task])
    return None


# -- background work ---------------------------------------------------------------------------------------------------

_maintenance_log = logger("logmq.server.maintenance")

_INTERVAL_S = 1.0
_INTERVAL_MAX_S = 60.0


async def maintain(store: LogStore, sleep: Callable[[float], Awaitable[object]] = asyncio.sleep) -> None:
    """Call `store.maintain` until cancelled.

    An unexpected error is logged, and the work is retried at growing intervals. It can wait, and a broker that still
    serves messages is better than one that its supervisor keeps restarting. (A failed sync is different: the store
    reports it itself, and the broker stops.)
    """
    interval_s = _INTERVAL_S
    backoff = Backoff(2 * _INTERVAL_S, _INTERVAL_MAX_S)
    while True:
        await sleep(interval_s)
        try:
            await store.maintain()
        except Exception as error:
            interval_s = backoff.next_pause_s()
            _maintenance_log.error(
                "background work failed unexpectedly; retention and checkpoints are delayed until a retry succeeds",
                exc_info=error,
                extra={"again_in_s": interval_s},
            )
            message = f"retention and checkpoints are delayed by an unexpected error: {error!r}"
            store.metrics.problems.report(ProblemKind.MAINTENANCE, message, tolerated=1)
        else:
            store.metrics.problems.clear(ProblemKind.MAINTENANCE)
            interval_s = _INTERVAL_S
            backoff.reset()
