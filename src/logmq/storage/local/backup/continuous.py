"""The backup of a running broker: a point about once a second, whatever happens to the store.

Requests are repeated until they are answered. Meanwhile nothing piles up but the logs themselves.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from math import inf

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind
from logmq.errors import LogMQError, StartupError
from logmq.limits import BACKUP_UPLOADS_MAX
from logmq.runtime.clock import DATE_CHANGE_MIN_MS, Clock
from logmq.storage.engine import SettingsCheck
from logmq.storage.local.backup.catalog import Found, find_point, find_point_to_continue, show_time
from logmq.storage.local.backup.format import BackupError, BytesLost, StoreUnusable
from logmq.storage.local.backup.ownership import Note, Refused, Restorer
from logmq.storage.local.backup.reserving import has_data
from logmq.storage.local.backup.restore import restore, select, size_of
from logmq.storage.local.backup.source import Moment, Source
from logmq.storage.local.backup.stores import giving_up, open_to_write, prepare_to_write
from logmq.storage.local.backup.tidying import Tidier
from logmq.storage.local.backup.writer import Writer, admit
from logmq.storage.local.files import Directory, SyncFailed
from logmq.storage.local.inventory import inventory_of_backup
from logmq.storage.local.names import BACKUP
from logmq.storage.objects.connecting import directory_of
from logmq.storage.objects.contract import Objects, ServiceRefused, ServiceTimeout, StoreFull, StoreGone
from logmq.storage.objects.retrying import RetryingObjects
from logmq.wire.status import BackupStatistics

_log = logger("logmq.backup")

_FIRST_POINT_S = 3.0
"""How long a start waits for the first point, so that a second broker on the same path is refused at its start."""
_TAKEOVER_S = 30.0
"""How long a start waits for the first point after a restore with `backup_fence`, even if requests fail."""
_CONNECT_S = 10.0
"""How long a directory that has been backed up before waits for the store at a start."""
_REJOIN_S = 60.0
"""After a refusal. A broker that took the backup over has written its first point by then, or it has given up."""
_IDLE_CHECK_INTERVAL_S = 60.0
"""How often a broker with nothing to upload checks that the backup is still there, and still its own."""
_FENCING_CHECK_INTERVAL_S = 5.0
"""How often an idle broker checks with `backup_fence`: what a replaced broker acknowledges meanwhile is lost."""
_LATE_S = 10.0
"""The lag, beyond the interval, from which the state is `behind`."""
_LAST_TIDYING_S = 5.0
"""How long a stop waits for tidying, without which a broker that always stops soon would never finish any."""
_WARNING_INTERVAL_S = 60.0
_PROGRESS_INTERVAL_S = 5.0
_FENCED = "this broker refuses writes, because its backup is no longer its own (backup_fence); use its replacement"
_RESTORED = (
    "this data directory was restored or copied, and taking the backup over would stop the writes of the broker that"
    " made the backup. For a rehearsal, add --backup none. If that broker is gone for good, start once {how}"
)


class ContinuousBackup:
    """Created by `prepare` before the directory is opened, and started afterwards. Belongs to the event loop."""

    def __init__(self, objects: Objects, note: Note, config: Config, clock: Clock) -> None:
        self._objects = RetryingObjects(objects, lambda error, attempt: self._report("failing", error))
        self._note = note
        self._config = config
        self._clock = clock
        self._url = config.backup or ""
        self._found: Found | None = None
        """The newest point at the start."""
        self._restored = ""
        self._state, self._error = "starting", ""
        self._worked_s = clock.monotonic()
        """When the state was last found to be `ok`."""
        self._is_gone = False
        self._warning_due_s = -inf
        self._check_due_s = inf
        self._source: Source | None = None
        self._covered = Moment(clock.monotonic(), (-1, -1))
        """Up to when everything is in the backup, as far as this process knows."""
        self._point_ms: int | None = None
        self._stopping = asyncio.Event()
        self._has_tried = asyncio.Event()
        self._knows_owner = asyncio.Event()
        """Set by the first point or refusal."""
        self._task: asyncio.Task[None] | None = None
        self.refuse_writes: Callable[[str | None], None] = lambda _: None
        """Called with a reason when the backup is refused, and with None only once it has worked again."""

    @classmethod
    async def prepare(
        cls, directory: Directory, config: Config, clock: Clock, check: SettingsCheck
    ) -> ContinuousBackup:
        """Test the store, restore an empty directory if the settings say so, and check that it may write there.

        `check` is called before a restore. Raises: StartupError.
        """
        url = config.backup or ""
        try:
            note = _note_in(directory, url)
            objects = open_to_write(url, is_known=note.has_address)
            found = await _look(objects, url, is_known=note.exists and has_data(directory))
            restored = ""
            if found is not None and config.backup_restore and not has_data(directory):
                check(inventory_of_backup(found.point.rows.values()))
                restored = await _restore(objects, found, directory, clock)
                note = _note_in(directory, url)
            note.takeover_refusal = _takeover_refusal(config, note.restorer)
            if found is not None:
                note.check(found.point)
        except BackupError as error:
            raise BackupError(f"{url}: {error}") from error
        except (OSError, SyncFailed) as error:
            raise StartupError(f"{config.data_dir} cannot be restored or backed up: {error}") from error
        backup = cls(objects, note, config, clock)
        backup._found, backup._restored = found, restored
        return backup

    async def start(self, source: Source) -> None:
        """Begin to ship in the background. Raises: BackupError, also rather than start fenced."""
        found, self._found = self._found, None
        if found is not None:
            await admit(found.point, source, self._note)
            self._point_ms = found.point.time_ms
        self._source = source
        self._task = asyncio.create_task(self._run(source))
        with suppress(TimeoutError):
            await asyncio.wait_for(self._has_tried.wait(), _FIRST_POINT_S)
        if self._config.backup_fence:
            if self._restored:  # the old broker may have uploaded more meanwhile
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._knows_owner.wait(), _TAKEOVER_S)
            if self._state == "refused":
                raise Refused(f"{self._url}: {self._error}")

    async def close(self) -> bool:
        """Ship what is left, for up to `drain_timeout_ms`. Returns whether the backup has all that was stored."""
        if self._task is None:
            return True
        self._stopping.set()
        await asyncio.wait([self._task], timeout=max(1.0, self._config.drain_timeout_ms / 1000))
        is_complete = not self._unshipped_s() and not self._is_gone
        self._task.cancel()
        await asyncio.wait([self._task])
        if not is_complete:
            _log.error("the latest changes are not in the backup; keep the data directory", extra=self._facts())
        return is_complete

    def facts(self) -> Iterable[tuple[str, str]]:
        """What the banner says."""
        if self._restored:
            yield "restored", self._restored
        yield "backup", f"{self._url}; NOT WORKING: {self._error}" if self._error else self._url

    def statistics(self) -> BackupStatistics:
        """How the backup is doing."""
        lag_s = self._unshipped_s()
        if self._error:  # nothing confirms that the store still has what was uploaded
            lag_s = max(lag_s, self._clock.monotonic() - self._worked_s)
        is_late = self._state == "ok" and lag_s > self._config.backup_interval_ms / 1000 + _LATE_S
        objects = self._objects
        return BackupStatistics(
            url=self._url,
            state="behind" if is_late else self._state,
            error=self._error or None,
            lag_s=round(lag_s, 3),
            point_ms=None if self._is_gone else self._point_ms,
            uploaded_bytes=objects.uploaded_size,
            requests=objects.request_count,
            failed_requests=objects.failure_count,
        )

    def _unshipped_s(self) -> float:
        """For how long changes may have been waiting for their upload; 0 if there are none."""
        now = self._covered if self._source is None else self._source.now()
        return 0.0 if now.changes == self._covered.changes else now.time_s - self._covered.time_s

    # -- in the background -------------------------------------------------------------------------------------------

    async def _run(self, source: Source) -> None:
        afresh = False
        # Parallel writes hide the latency of a network. On a disk they only cost more, and delay the broker's syncs.
        uploads_max = BACKUP_UPLOADS_MAX if directory_of(self._url) is None else 1
        while True:
            try:
                writer = await Writer.join(self._objects, source, self._note, afresh=afresh, uploads_max=uploads_max)
                afresh = False
                with writer.staging.attached(lambda: self.statistics().state == "ok"):
                    if await self._write(writer):
                        return
            except BytesLost as error:
                _log.error("the backup is damaged, so everything is uploaded again", extra={"reason": str(error)})
                self._state, self._covered, afresh = "starting", Moment(self._covered.time_s, (-1, -1)), True
                await self._pause(self._config.backup_interval_ms / 1000)
            except Exception as error:
                is_refused = isinstance(error, BackupError) and not isinstance(error, StoreUnusable)
                self._report("refused" if is_refused else "failing", error)
                if await self._pause(_REJOIN_S):
                    return

    async def _write(self, writer: Writer) -> bool:
        """Ship until the broker stops (True), or another generation has to begin. Raises: BackupError, BytesLost."""
        tidier = Tidier(self._objects, writer.uploads, self._clock, self._config.backup_retention_ms)
        tidying: asyncio.Task[None] | None = None
        loop, is_last = asyncio.get_running_loop(), False
        try:
            while True:
                due_s = loop.time() + self._config.backup_interval_ms / 1000
                if writer.point is not None and self._clock.now_ms() < writer.point.time_ms - DATE_CHANGE_MIN_MS:
                    return False  # the clock was set back, and the times of a generation never go back
                await self._ship(writer)
                if is_last:
                    if tidying is not None:
                        await asyncio.wait([tidying], timeout=_LAST_TIDYING_S)
                    return True
                if tidying is not None and tidying.done():
                    tidying = tidying.result()
                if tidying is None and writer.point is not None and tidier.is_due(writer.point):
                    tidying = asyncio.create_task(tidier.tidy(writer.point))
                is_last = await self._pause(due_s - loop.time())
        finally:
            if tidying is not None:
                tidying.cancel()
                await asyncio.gather(tidying, return_exceptions=True)

    async def _ship(self, writer: Writer) -> None:
        before = writer.point
        try:
            await writer.ship()
            if writer.point is not before:
                self._postpone_check()  # writing a point includes the check
            elif self._clock.monotonic() >= self._check_due_s:
                await writer.check()
                self._postpone_check()
        except BackupError:
            raise
        except (LogMQError, OSError) as error:
            self._report("failing", error)
            return
        self.refuse_writes(None)
        self._knows_owner.set()
        self._covered = writer.covered
        self._point_ms = None if writer.point is None else writer.point.time_ms
        self._has_tried.set()
        if self._objects.retrying_count:
            return  # a request of the tidying has no answer yet
        if self._error:
            _log.info("the backup works again", extra={"backup": self._url})
        self._state, self._error = "ok", ""
        self._worked_s = self._clock.monotonic()
        self._is_gone = False
        if self._source is not None:
            self._source.problems.clear(ProblemKind.BACKUP)

    def _postpone_check(self) -> None:
        interval_s = _FENCING_CHECK_INTERVAL_S if self._config.backup_fence else _IDLE_CHECK_INTERVAL_S
        self._check_due_s = self._clock.monotonic() + interval_s

    async def _pause(self, seconds: float) -> bool:
        """Wait, but not once the broker is stopping. Returns whether it is."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopping.wait(), max(0.001, seconds))
        return self._stopping.is_set()

    def _report(self, state: str, error: Exception) -> None:
        is_news = state == "refused" and self._state != state
        self._state, self._error = state, str(error) or repr(error)
        self._is_gone |= isinstance(error, StoreGone)
        is_fenced = isinstance(error, Refused) and self._config.backup_fence  # a damaged backup stops no broker
        if is_fenced:
            self.refuse_writes(_FENCED)
        if state == "refused":
            self._knows_owner.set()
        if self._source is not None:
            self._source.problems.report(ProblemKind.BACKUP, f"the backup is not working: {self._error}")
        self._has_tried.set()
        if is_news or self._clock.monotonic() >= self._warning_due_s:
            self._warning_due_s = self._clock.monotonic() + _WARNING_INTERVAL_S
            is_expected = isinstance(error, ServiceTimeout | LogMQError | OSError)
            _log.log(
                logging.WARNING if is_expected and state == "failing" else logging.ERROR,
                _FENCED if is_fenced else "the backup is not working; the broker keeps serving, and will retry",
                exc_info=None if is_expected else error,
                extra=self._facts(),
            )

    def _facts(self) -> dict[str, object]:
        reason = self._error or "the upload is still in progress"
        return {"backup": self._url, "reason": reason, "behind_s": round(self.statistics().lag_s)}


def _note_in(directory: Directory, url: str) -> Note:
    return Note(directory, url, lambda: (directory.path / BACKUP).stat().st_ino)


def _takeover_refusal(config: Config, restorer: Restorer | None) -> str | None:
    """Why these settings let no directory of this restorer take its backup over; None if they do."""
    if config.backup_protect:
        return _RESTORED.format(how="with --backup-takeover and without backup_protect")
    if config.backup_takeover or (config.backup_restore and restorer is Restorer.BROKER):
        return None
    return _RESTORED.format(how="with --backup-takeover")


async def _look(objects: Objects, url: str, *, is_known: bool) -> Found | None:
    """Test the store, and find its newest point. A directory that has been backed up need not wait for the store.

    Raises: StartupError.
    """
    try:
        async with asyncio.timeout(_CONNECT_S if is_known else None):
            await prepare_to_write(objects, url)
            return await (find_point_to_continue if is_known else find_point)(giving_up(objects))
    except TimeoutError:
        return None
    except StartupError as error:
        cause = error.__cause__
        is_misconfigured = isinstance(cause, ServiceRefused) and not isinstance(cause, StoreFull)
        if is_known and isinstance(cause, ServiceTimeout) and not is_misconfigured:
            return None
        raise


async def _restore(objects: Objects, found: Found, directory: Directory, clock: Clock) -> str:
    """Restore the newest point; returns what the banner says about it."""
    time, due_s = show_time(found.point.time_ms), clock.monotonic() + _PROGRESS_INTERVAL_S
    done, total = 0, size_of(select(found.point, ()))
    _log.info("the data directory is empty, so it is restored", extra={"point": time, "bytes": total})

    def progress(size: int) -> None:
        nonlocal done, due_s
        done += size
        if clock.monotonic() >= due_s:
            due_s = clock.monotonic() + _PROGRESS_INTERVAL_S
            _log.info("restoring", extra={"done": f"{done / max(1, total):.0%}"})

    restoring = restore(
        giving_up(objects), found, directory, directory.path, progress=progress, restorer=Restorer.BROKER
    )
    findings = (await restoring).findings()
    for finding in findings:
        _log.error("the backup is damaged; the rest was restored", extra={"reason": finding})
    return f"from the backup, as of {time}" + ("; INCOMPLETE: see the log" if findings else "")
