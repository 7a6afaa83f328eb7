"""Where the log of a worker command goes: to the application's handlers if it has any, or else to standard error."""

import logging
from typing import NamedTuple

from logmq.diagnostics.log_format import JsonFormatter, escape_record

LEVELS = ("debug", "info", "warning", "error")
FORMATS = ("text", "json")

_OF_WORKERS = ("logmq.worker", "logmq.jobs")
"""The level applies only to these, since a broker within the worker would log much that is of no interest there."""


class _StandardError(logging.StreamHandler):  # type: ignore[type-arg]
    """Its class tells it from the application's handlers."""


class LogSetup(NamedTuple):
    """The flags `--log-level` and `--log-format`; None if one was not given. It can be passed to a child process."""

    level: str | None
    format: str | None

    def apply(self) -> None:
        """Configure this process, after the application has been imported."""
        package = logging.getLogger("logmq")
        if any(isinstance(handler, _StandardError) for handler in package.handlers):  # inherited through a fork
            return
        is_left_to_application = self.format is None and logging.getLogger("logmq.worker").hasHandlers()
        if self.level is not None or not is_left_to_application:
            for name in _OF_WORKERS:
                logging.getLogger(name).setLevel((self.level or "info").upper())
        if is_left_to_application:
            return

        handler = _StandardError()
        text = logging.Formatter("%(asctime)s %(levelname)-7s %(message)s", "%Y-%m-%d %H:%M:%S")
        handler.setFormatter(JsonFormatter() if self.format == "json" else text)
        handler.addFilter(escape_record)  # for what the tasks log
        handler.setLevel((self.level or "info").upper())
        if self.format is None:  # a lifespan or a task may still configure logging
            handler.addFilter(lambda _: not logging.getLogger().handlers)
        else:
            package.propagate = False
        package.addHandler(handler)
        if logging.lastResort is not None:
            logging.lastResort.addFilter(escape_record)
        if (self.level or self.format) and not logging.getLogger().handlers:
            _include_application(handler)


def _include_application(handler: logging.Handler) -> None:
    """Log what the tasks log, too. A handler of the root logger would keep a later `basicConfig` from working."""
    logging.lastResort = handler
    logging.getLogger().setLevel(handler.level)
    if not logging.getLogger("logmq").level:
        logging.getLogger("logmq").setLevel(max(handler.level, logging.WARNING))
