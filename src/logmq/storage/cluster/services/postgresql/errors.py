"""What PostgreSQL's errors mean to callers and to operators."""

from logmq.storage.objects.contract import ServiceRefused, ServiceTimeout, StoreFull

READ_ONLY = (
    "PostgreSQL is read-only: it is a standby, or writes have been disabled, as some providers do when it is full"
)

_REFUSALS = ("authentication failed", "no password supplied", "does not exist", "pg_hba.conf", "certificate",
             "permission denied", "does not support SSL", "channel binding", "no such ", "invalid ")  # fmt: skip
"""libpq has no codes for its failures to connect. In another language, these are only reported some seconds later."""


class NoConnection(ServiceTimeout):
    """No new connection could be opened, as at the server's connection limit. Those that are open may still work."""


class WrongServer(ServiceTimeout):
    """The statement was not carried out, since the server is read-only or has changed. A new connection may help."""


class RunEnded(WrongServer):
    """The server is not the known one, or lacks a revision that was seen."""


def statement_error(code: str, message: str) -> ServiceTimeout:
    """The error for a statement that has failed with this SQLSTATE."""
    match code:
        case "25006":
            return WrongServer(READ_ONLY)
        case "LQ001":
            return RunEnded(f"PostgreSQL: {message}")
        case "3F000":  # no such schema
            return WrongServer(f"PostgreSQL: {message}")
        case "53100":
            return StoreFull(f"PostgreSQL is full: give it more space ({message})")
        case "42501":
            return ServiceRefused(
                f"PostgreSQL: {message}; grant this user CREATE on the database, or make it the owner of LogMQ's schema"
            )
        case "42P07" | "42723":  # a table or function exists already
            return ServiceRefused(f"PostgreSQL: {message}; give LogMQ a schema of its own, with ?schema=name")
    return ServiceTimeout(f"PostgreSQL: {message}")


def connection_error(error: Exception) -> ServiceTimeout:
    """The error for a connection that could not be opened."""
    reason = one_line(error).removeprefix("connection failed: ")
    kind = ServiceRefused if any(words in reason for words in _REFUSALS) else NoConnection
    return kind(f"cannot connect to PostgreSQL: {reason}")


def one_line(error: Exception) -> str:
    """libpq's messages have several lines."""
    return " ".join(str(error).split())
