"""Restarts the worker when the application's code changes.

The worker stays on the main thread and keeps its process id, so that signals reach it and running tasks can finish.
"""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from logmq.api.worker.slots.process.buffers import flush_all

_RECHECK_S = 2.0
_POLL_S = 0.5
_INSTALLED = frozenset({"site-packages", "dist-packages"})


class Reloader:
    """Watches the code on a thread of its own."""

    def __init__(self, command: list[str], check_command: list[str], packages: Sequence[Path]) -> None:
        """`command` starts the worker again, and `check_command` fails if the code cannot be loaded.

        It watches the imported modules, and all those in `packages`: it may be only child processes that import them.
        """
        self.changed = threading.Event()
        """Set when a file has changed, and the new code can be loaded."""
        self._command = command
        self._check_command = check_command
        self._packages = [one for one in packages if not _is_installed(one)]
        self._seen = self._modification_times()
        threading.Thread(target=self._watch, name="reloader", daemon=True).start()

    def _watch(self) -> None:
        while not self._has_changed():
            time.sleep(_POLL_S)
        self._wait_until_code_loads()
        self.changed.set()

    def _has_changed(self) -> bool:
        times = self._modification_times()
        return any(self._seen.setdefault(path, time_ns) != time_ns for path, time_ns in times.items())

    def _modification_times(self) -> dict[Path, int]:
        paths = set(_imported_files())
        for package in self._packages:
            with suppress(OSError):  # a directory may be deleted meanwhile
                paths.update(package.rglob("*.py"))

        times = {}
        for path in paths:
            with suppress(OSError):  # an editor may be replacing it
                times[path] = path.stat().st_mtime_ns
        return times

    def restart(self) -> NoReturn:
        """Replace this process."""
        self._wait_until_code_loads()  # it may have changed again while the last tasks were running
        flush_all()
        os.execv(self._command[0], self._command)

    def _wait_until_code_loads(self) -> None:
        """A typing error would otherwise end the worker."""
        variables = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}  # which the program may have extended
        shown = None
        while True:
            check = subprocess.run(self._check_command, env=variables, capture_output=True, text=True, check=False)
            if check.returncode == 0:
                return
            if check.stderr != shown:
                sys.stderr.write(f"{check.stderr}The worker restarts when this is fixed.\n")
                shown = check.stderr
            time.sleep(_RECHECK_S)


def _is_installed(path: Path) -> bool:
    """Whether a file or directory belongs to an installed package, which nobody edits."""
    return not _INSTALLED.isdisjoint(path.parts)


def _imported_files() -> Iterator[Path]:
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__dict__", {}).get("__file__")  # some modules import more for a missing attribute
        is_standard = name.partition(".")[0] in sys.stdlib_module_names
        if isinstance(file, str) and not is_standard and not _is_installed(path := Path(file)):
            yield path
