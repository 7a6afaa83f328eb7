"""Chooses a literal that every match of a search must contain, and finds it in undecoded bytes."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from logmq.broker.queues.tools.argument_filter import ArgumentFilter
from logmq.records.records import BatchRecord

_EXPONENT_MIN = 10**15
"""From about here on, an equal float is written with an exponent."""

_VERBATIM = re.compile(r"[a-z0-9_@.+-]+")
"""Neither JSON nor the text of a call adds or drops these characters."""
_PART_OF_UUID = re.compile(r"[0-9a-f-]+")
_BARE_UUID = re.compile(r"[0-9a-f]{32}")
_JOB_ID = re.compile(r"[0-9]+-[0-9]+")

_ASCII = bytes(range(128))
_FOLDED_TO_ASCII = (0xDF, 0x130, 0x149, 0x17F, 0x1F0, *range(0x1E96, 0x1E9B), 0x1E9E, 0x212A, *range(0xFB00, 0xFB07))
"""The other characters whose `casefold` has ASCII letters, such as the German sharp s."""
_FOLDED = re.compile("|".join(map(chr, _FOLDED_TO_ASCII)).encode())
_ESCAPE = re.compile(rb"\\u([0-9a-f]{4})")


class Needle(NamedTuple):
    """Lower-case ASCII that every match has in its message or its error; with `is_argument`, always in its message."""

    text: bytes
    is_argument: bool = False
    number: re.Pattern[bytes] | None = None
    """Finds the text as a number of its own, since a few digits occur in many uuids."""

    @classmethod
    def of(cls, words: Sequence[str], argument: str | None, tree: str | None = None) -> Needle | None:
        """Choose the most selective needle for a search's filters. Returns None if they give none."""
        value = None if argument is None else ArgumentFilter.parse(argument).value
        if type(value) is int and abs(value) < _EXPONENT_MIN:  # `isinstance` would also accept True and False
            digits = b"%d" % abs(value)
            # The digits must not be part of a longer word or a uuid. They come first, so the search starts with a
            # literal.
            whole_number = re.compile(rb"%s(?<!\w%s)(?![\w-])" % (digits, digits))
            return cls(digits, is_argument=True, number=whole_number)

        of_argument = _longest_literal(value.casefold()) if isinstance(value, str) else b""
        if of_argument:
            return cls(of_argument, is_argument=True)

        stored_words = [word for word in words if not _JOB_ID.fullmatch(word)]  # a message does not contain its id
        of_words = _longest_literal(" ".join(stored_words))
        if of_words:
            return cls(of_words)
        # A member of a tree has the uuid of its root in a header, so errors need not be searched.
        return None if tree is None else cls(tree.encode(), is_argument=True)

    def is_in(self, data: bytes) -> bool:
        """Whether these bytes may have it, in any spelling."""
        if self.number is not None:
            return self.number.search(data) is not None
        lowered = data.lower()
        if self.text in lowered:
            return True

        # The needle may be written with JSON's escapes, or with letters that become ASCII when their case is folded.
        folded = lowered
        if _ESCAPE.search(lowered):
            folded = _ESCAPE.sub(_unescaped, lowered)
        # `translate` deletes all ASCII, which leaves little to search.
        for letter in set(_FOLDED.findall(data.translate(None, _ASCII))):
            folded = folded.replace(letter, letter.decode().casefold().encode())
        return folded is not lowered and self.text in folded  # an unchanged text has been searched already

    def is_in_message(self, message: BatchRecord) -> bool:
        """Whether the value or the headers of a message may contain the needle, in any spelling."""
        header_values = [value or b"" for _, value in message.headers]
        return self.is_in(b" ".join([message.value or b"", *header_values]))


def _longest_literal(text: str) -> bytes:
    """The longest part of a text that is stored exactly so. A uuid may be stored with or without its hyphens."""
    literals = []
    for run in _VERBATIM.findall(text):
        if _BARE_UUID.fullmatch(run):
            # The last 12 digits are the longest part of a uuid that no hyphen divides.
            literals.append(run[-12:])
        elif _PART_OF_UUID.fullmatch(run):
            literals += run.split("-")
        else:
            literals.append(run)
    longest: str = max(literals, key=len, default="")
    return longest.encode()


def _unescaped(escape: re.Match[bytes]) -> bytes:
    """The case-folded UTF-8 of the character that one of JSON's Unicode escapes stands for."""
    return chr(int(escape[1], 16)).casefold().encode(errors="replace")
