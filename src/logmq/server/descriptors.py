"""Divides the process's file descriptors between connections and log files."""

import logging
import resource
import sys
from contextlib import suppress

from msgspec.structs import replace

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.limits import DESCRIPTOR_RESERVE

_log = logger(__name__)


_OTHERS = 32
"""Descriptors that are neither connections nor log files: `meta.sqlite`, listeners, standard output, the event loop."""
_FILES_MIN = 16
"""Log files are closed and opened again beyond this number, even if there are hardly any descriptors."""


def raise_descriptor_limit() -> int:
    """Raise the limit on descriptors as far as the system allows; returns it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return descriptor_limit()


def descriptor_limit() -> int:
    """How many descriptors the process may have."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if soft == resource.RLIM_INFINITY else soft


def with_connections_that_fit(config: Config, descriptors: int, level: int = logging.WARNING) -> Config:
    """The settings with `connections_max` lowered to what the descriptors allow, after a reserve for files.

    A refused client can retry elsewhere, but a client that takes the last descriptor from the logs would stop the
    broker for everyone.
    """
    if descriptors == resource.RLIM_INFINITY:
        return config
    fitting = max(1, descriptors - min(DESCRIPTOR_RESERVE, descriptors // 2))
    if config.connections_max <= fitting:
        return config
    _log.log(
        level,
        "connections_max was lowered to fit the file descriptor limit; raise the limit (ulimit -Hn) to allow more",
        extra={"connections": fitting, "connections_max": config.connections_max, "descriptors": descriptors},
    )
    return replace(config, connections_max=fitting)


def descriptors_for_files(connections_max: int, descriptors: int | None = None) -> int:
    """How many log files may be open at once, so that this many connections always find a descriptor.

    `descriptors` is how many the broker may use; by default all of the process.
    """
    return max(_FILES_MIN, (descriptors or descriptor_limit()) - connections_max - _OTHERS)
