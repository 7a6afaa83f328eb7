"""Makes users' text harmless in a terminal or a log: it can neither control the one nor forge a line in the other."""

import re
from collections.abc import Iterable, Iterator

_HIDDEN = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Control characters, separators of lines and paragraphs, bidirectional overrides, and bytes that are not UTF-8."""
_CONTINUATION = "  | "
_UNINDENTED_LINE = re.compile(r"\n(?=[^ ])")


def visible_text(text: str) -> str:
    """Escape control characters, except newlines and tabs."""
    return text if text.isprintable() else _HIDDEN.sub(_escape, text)


def visible_line(text: str) -> str:
    """Escape control characters, including newlines but not tabs, so that the text stays on one line."""
    return visible_text(text).replace("\n", "\\n")


def visible_entry(text: str) -> str:
    """Escape control characters, and mark each line but the first, so that none passes for a log entry of its own."""
    return visible_text(text).replace("\n", f"\n{_CONTINUATION}")


def visible_traceback(parts: Iterable[str]) -> str:
    """Join the parts from `traceback.format_exception`. Only the further lines of messages, and notes, get the mark."""
    return "".join(_visible_parts(parts))


def _visible_parts(parts: Iterable[str]) -> Iterator[str]:
    is_note = False
    for part in parts:
        text = part.removesuffix("\n")
        if is_note and not text.startswith("\n"):
            yield f"{_CONTINUATION}{visible_entry(text)}\n"
        elif text.startswith("\n"):  # the sentence between an exception and its cause
            is_note = False
            yield part
        elif text.startswith((" ", "Traceback (")):  # a title, a frame, or any part of an exception group
            yield _UNINDENTED_LINE.sub(f"\n{_CONTINUATION}", visible_text(text)) + "\n"
        else:
            is_note = True
            yield f"{visible_entry(text)}\n"


def _escape(hidden: re.Match[str]) -> str:
    code = ord(hidden[0])
    return f"\\x{code - 0xDC00:02x}" if code >= 0xD800 else f"\\u{code:04x}"
