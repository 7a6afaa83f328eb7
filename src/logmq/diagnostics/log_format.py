"""Log lines with fields, as text or as one JSON object per line.

    2026-11-24 09:30:01.123 INFO  logmq.server  listening  host=127.0.0.1 port=8080
    {"time": "2026-11-24T09:30:01.123Z", "level": "info", "logger": "logmq.server", "message": "listening", ...}

Fields are given with `extra=`, as usual: `log.info("listening", extra={"port": 8080})`.
"""

import json
import logging
import time
import traceback
from contextlib import suppress
from typing import Any

from logmq.values.escaping import visible_entry, visible_traceback

_UNESCAPED = "_unescaped"
"""The attribute in which `escape_record` keeps a message that it has changed."""
_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName", _UNESCAPED}


def _fields(record: logging.LogRecord) -> dict[str, Any]:
    return {name: value for name, value in vars(record).items() if name not in _STANDARD}


def escape_record(record: logging.LogRecord) -> bool:
    """A filter that keeps the users' text in a record from forging a line or controlling a terminal, in any handler.

    It changes only a record that has such text, since the program's own formatter may have other ideas.
    """
    with suppress(Exception):  # the handler reports a record that cannot be formatted
        if not hasattr(record, _UNESCAPED) and (escaped := visible_entry(text := record.getMessage())) != text:
            vars(record).update({_UNESCAPED: text, "msg": escaped, "args": ()})
    with suppress(Exception):
        if record.exc_info and not _has_own_formatter(logging.getLogger(record.name)):
            parts = traceback.format_exception(*record.exc_info)
            if (escaped := visible_traceback(parts)) != "".join(parts):
                record.exc_text = escaped.removesuffix("\n")  # formatters prefer this to `exc_info`
    return True


def _has_own_formatter(logger: logging.Logger | None) -> bool:
    """Whether a handler of the program writes tracebacks in its own way, for example to leave data out."""
    while logger is not None:
        kinds = [type(handler.formatter) for handler in logger.handlers if handler.formatter is not None]
        if any(kind.formatException is not logging.Formatter.formatException for kind in kinds):
            return True
        logger = logger.parent if logger.propagate else None
    return False


class TextFormatter(logging.Formatter):
    """Formats a log record as human-readable text."""

    def format(self, record: logging.LogRecord) -> str:
        """Local time, level, logger, message and fields."""
        escape_record(record)
        moment = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(record.created))
        head = f"{moment}.{record.msecs:03.0f} {record.levelname:<7} {record.name}  {record.getMessage()}"
        fields = " ".join(f"{name}={_quoted(value)}" for name, value in _fields(record).items())
        lines = [f"{head}  {fields}" if fields else head]
        if record.exc_info:
            lines.append(record.exc_text or self.formatException(record.exc_info))
        return "\n".join(lines)


class JsonFormatter(logging.Formatter):
    """Formats a log record as a JSON object."""

    def format(self, record: logging.LogRecord) -> str:
        """UTC time, level, logger, message and fields, on one line."""
        moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        line: dict[str, Any] = {
            "time": f"{moment}.{int(record.msecs):03d}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": getattr(record, _UNESCAPED, None) or record.getMessage(),
            **_fields(record),
        }
        if record.exc_info:
            line["exception"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)


def _quoted(value: object) -> str:
    text = str(value)
    if not text or not text.isprintable() or any(c in text for c in ' "='):
        return json.dumps(text)
    return text
