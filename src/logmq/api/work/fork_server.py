"""Replaces a fork server that has loaded another release of LogMQ than the one that is now installed.

Its children would have modules of both. This runs in such a child, so it imports nothing else of LogMQ.
"""

from __future__ import annotations

import multiprocessing
import os
import runpy
import signal
import sys
from contextlib import suppress
from pathlib import Path


def end_if_outdated() -> None:
    """End this child and its fork server, if that is outdated. The worker's next attempt starts a new one."""
    server = sys.modules.get("multiprocessing.forkserver")
    is_forked_by_server = server is not None and server.get_inherited_fds() is not None
    if not is_forked_by_server or multiprocessing.parent_process() is not None:  # which is set once it has started
        return

    loaded = vars(sys.modules["logmq.version"])
    installed = runpy.run_path(loaded["__file__"])["_RELEASE"]
    if loaded.get("_RELEASE") != installed:
        sys.stderr.write(f"LogMQ {installed} has been installed, so the worker's fork server is replaced\n")
        _end_parent()
        sys.exit(1)


def _end_parent() -> None:
    """If another child has been quicker, the parent is whichever process has adopted this one."""
    parent = os.getppid()
    with suppress(OSError):
        if sys.platform == "linux":
            is_server = Path(f"/proc/{parent}/cmdline").read_bytes() == Path("/proc/self/cmdline").read_bytes()
        else:
            is_server = parent != 1
        if is_server:
            os.kill(parent, signal.SIGTERM)
