"""Makes sure that a child has the same version of LogMQ as its parent, since the two exchange pickles.

A child that is not forked imports LogMQ again, and so gets another version if the package was replaced meanwhile. The
child then exits before it unpickles anything else, and its parent stops.

A parent of any version may name `exit_if_other_version` and expect `EXIT_CODE`, so these two must stay as they are.
"""

from collections.abc import Callable
from operator import getitem
from typing import Any, NamedTuple

from logmq import version

EXIT_CODE = 113


class CheckedTarget(NamedTuple):
    """The target of a `Process`. A child unpickles it as `target`, after checking its own version."""

    target: Callable[..., None]

    def __reduce__(self) -> tuple[Any, ...]:
        return getitem, ((_VersionCheck(), self.target), 1)


class _VersionCheck:
    def __reduce__(self) -> tuple[Any, ...]:
        return exit_if_other_version, (version.__version__,)


def exit_if_other_version(parent_version: str) -> None:
    """End this child if it has loaded another version."""
    if version.__version__ != parent_version:
        raise SystemExit(EXIT_CODE)


def restart_error() -> RuntimeError:
    """The error with which a worker stops after its child has exited with `EXIT_CODE`."""
    return RuntimeError(
        f"this worker runs LogMQ {version.__version__}, but its new child process has found another version;"
        " restart the worker"
    )
