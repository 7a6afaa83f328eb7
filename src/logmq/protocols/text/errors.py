"""The errors of the text protocol itself, in addition to those that any caller of the broker can get.

    RequestError (logmq.errors)
    └── CommandError            the line is not what the grammar allows
        ├── UnknownCommand
        ├── MissingArgument, UnexpectedArgument
        ├── BadOffset, BadPartition, BadCount, BadLength, BadTime, BadDuration
        ├── LineTooLong, MessageLineTooLong
        ├── UnfinishedLine
        ├── MissingNewline, ProtocolMismatch              the connection is closed after these
        ├── RequestTooSlow, IdleTooLong, LoginTooSlow     and after these
        └── TopicReplaced

`answers.py` has their codes.
"""

from logmq.errors import RequestError

_SHOWN_SIZE_MAX = 40
"""Characters of an invalid word that an answer repeats: enough to recognise it."""


def show(word: bytes) -> str:
    """A word from the client as an answer may repeat it: quoted, printable and short."""
    text = word[: _SHOWN_SIZE_MAX * 4].decode("utf-8", "backslashreplace")
    return repr(text if len(text) <= _SHOWN_SIZE_MAX else text[: _SHOWN_SIZE_MAX - 3] + "...")


class CommandError(RequestError):
    """The line is not what the grammar allows."""


class UnknownCommand(CommandError):
    """The line does not begin with a command."""

    def __init__(self, word: bytes) -> None:
        reason = f"{show(word)} is not a command" if word else "a command begins at the start of its line"
        hint = "DROP deletes a topic, HELP lists all" if word.upper() == b"DELETE" else "HELP lists them"
        super().__init__(f"{reason}; {hint}")


class MissingArgument(CommandError):
    """The line ends too early."""

    def __init__(self, argument: str, usage: str) -> None:
        super().__init__(f"{argument} is missing: {usage}")
        self.argument = argument


class UnexpectedArgument(CommandError):
    """The line has too many arguments."""

    def __init__(self, word: bytes, usage: str) -> None:
        super().__init__(f"{show(word)} is not expected: {usage}")


class BadOffset(CommandError):
    """The offset is not a number from 0 to 2**63 - 1."""

    def __init__(self, word: bytes, reason: str) -> None:
        super().__init__(f"{show(word)} is not an offset: {reason}")


class BadPartition(CommandError):
    """The part after the topic's slash is not a partition number."""

    def __init__(self, word: bytes, highest: int) -> None:
        super().__init__(f"{show(word)} is not a partition: use a number from 0 to {highest}")


class BadCount(CommandError):
    """The count is not a number, or too large."""

    def __init__(self, word: bytes, highest: int, lowest: int = 0) -> None:
        super().__init__(f"{show(word)} is not a count: use a number from {lowest} to {highest}")


class BadLength(CommandError):
    """The length of a WRITE is not a number, so the end of its bytes is unknown."""

    def __init__(self, word: bytes) -> None:
        super().__init__(f"{show(word)} is not a length in bytes: use a decimal number")


class BadTime(CommandError):
    """The time is not a number, or too far in the future."""

    def __init__(self, word: bytes) -> None:
        super().__init__(f"{show(word)} is not a time: use milliseconds since 1970")


class BadDuration(CommandError):
    """The duration is not a number with a unit."""

    def __init__(self, word: bytes) -> None:
        super().__init__(f"{show(word)} is not a duration: use a number with a unit, such as 500ms, 30s, 10m or 7d")


class LineTooLong(CommandError):
    """A line other than a PRODUCE or SEND is longer than any command can be; its rest was skipped."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"the command is longer than the limit of {limit} bytes; the line was skipped")
        self.limit = limit


class MessageLineTooLong(CommandError):
    """A PRODUCE or SEND line is longer than its topic allows; its rest was skipped."""

    def __init__(self, limit: int) -> None:
        super().__init__(
            f"the message is larger than the topic's limit of {limit} bytes and was skipped; send a smaller one, or"
            " raise max.message.bytes"
        )
        self.limit = limit


class MissingNewline(CommandError):
    """The bytes of a WRITE are not followed by a newline, so its length is wrong; nothing was stored."""

    def __init__(self, length: int) -> None:
        super().__init__(
            f"no newline after the {length} bytes of the message, so it was not stored (count bytes, not characters)"
        )
        self.length = length


class UnfinishedLine(CommandError):
    """The client closed the connection in the middle of a line or message, which was not executed."""

    def __init__(self) -> None:
        super().__init__("the last line has no newline at its end; it was not executed")


class RequestTooSlow(CommandError):
    """The rest of a line or message did not arrive in time."""

    def __init__(self, timeout_ms: int) -> None:
        super().__init__(
            f"the rest of the request did not arrive within {timeout_ms / 1000:g} seconds (write_body_timeout_ms);"
            " closing the connection"
        )


class IdleTooLong(CommandError):
    """The client sent nothing for too long."""

    def __init__(self, timeout_ms: int) -> None:
        super().__init__(
            f"the connection was idle for {timeout_ms / 1000:g} seconds (idle_timeout_ms) and is being closed;"
            " send PING to keep a connection open"
        )


class LoginTooSlow(CommandError):
    """The client did not log in in time."""

    def __init__(self, time_s: float) -> None:
        super().__init__(f"no successful AUTH within {time_s:g} seconds; closing the connection")


class ProtocolMismatch(CommandError):
    """The broker does not serve clients with the protocol number that this one has named."""


class TopicReplaced(CommandError):
    """The topic was dropped while it was being read, and another one was created under its name."""

    def __init__(self, topic: str) -> None:
        super().__init__(f"topic {topic!r} was dropped and recreated during the read; read it again from the start")
        self.topic = topic
