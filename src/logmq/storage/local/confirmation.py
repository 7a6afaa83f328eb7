"""While the topics' settings may be older than their records, nothing is deleted until the operator confirms them.

An outdated `retention.ms` or `cleanup.policy` would destroy records within seconds of the start.

    unconfirmed   the reason, in words. The operator deletes the file, also while the broker runs
"""

from pathlib import Path

from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.storage.local.files import Files
from logmq.storage.local.names import UNCONFIRMED

_log = logger("logmq.recovery")


def require_confirmation(files: Files, reason: str) -> None:
    """Write the file that stops all deletion until the operator confirms the settings. It contains `reason`.

    Durability: it survives a power cut once this returns. Raises: OSError, SyncFailed.
    """
    file = files.create(UNCONFIRMED)
    file.truncate(0)
    file.write_at(0, [f"{reason}\n".encode()])
    file.sync()
    files.sync_names()


def waiting_message(directory: Path) -> str:
    """What waits, and what to do."""
    return (
        "retention and compaction wait, since the topics' settings may be outdated: check them, the users and the"
        f" access rules, then delete {directory.absolute() / UNCONFIRMED}"
    )


class Confirmation:
    """Tells a broker whether it may delete. Thread-safe."""

    def __init__(self, directory: Path, problems: Problems) -> None:
        """Reports the problem, if there is one."""
        self._path = directory / UNCONFIRMED
        self._was_awaited = True
        if self.is_awaited():
            _log.warning(waiting_message(directory))
            problems.report(ProblemKind.UNCONFIRMED_RECOVERY, waiting_message(directory), lasts=self.is_awaited)

    def is_awaited(self) -> bool:
        """Whether the file is still there. Once it is gone, this costs nothing."""
        self._was_awaited = self._was_awaited and self._path.exists()
        return self._was_awaited
