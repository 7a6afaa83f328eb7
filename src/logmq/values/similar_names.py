"""Finds the name that somebody has probably meant, after a typo or a name without its prefix."""

import re
from collections.abc import Collection
from difflib import get_close_matches

_NAMED_MAX = 5
_SIMILARITY_MIN = 0.75
"""Two swapped letters in a name of four reach this."""
_DOTTED_SIMILARITY_MIN = 0.85
"""Names with dots have long prefixes in common."""
_LETTERS_MIN = 3
_DIGITS = re.compile(r"[0-9]+")


def did_you_mean(name: str, known: Collection[str]) -> str | None:
    """The question that offers the known names which resemble `name`; None if there are none, or if it is known."""
    similar = [] if name in known else _similar_names(name, known)
    return f"did you mean {' or '.join(similar)}?" if similar else None


def differs_in_one_letter(name: str, other: str) -> bool:
    """Whether one name is the other with a wrong letter. `did_you_mean` does not notice that in three letters."""
    if len(name) != len(other) or len(name) < _LETTERS_MIN:
        return False
    differences = [pair for pair in zip(name, other, strict=True) if pair[0] != pair[1]]
    return len(differences) == 1 and all(letter.isalpha() for letter in differences[0])


def _similar_names(name: str, known: Collection[str]) -> list[str]:
    """The names that are `name` with a prefix such as `shop.` or `task:`, or else the most similar name."""
    if full_names := sorted(one for one in known if one.endswith((f".{name}", f":{name}"))):
        return full_names[:_NAMED_MAX]

    # Names such as orders-1 and orders-2 are a series, and no misspellings of each other.
    series = _DIGITS.sub("0", name)
    others = sorted((one for one in known if _DIGITS.sub("0", one) != series), key=len, reverse=True)

    # Of two names with the same spelling, the shorter one wins: `orders` rather than `dlq.billing.orders`.
    by_spelling = {one.casefold(): one for one in others}
    if "." in name:
        similarity_min = _DOTTED_SIMILARITY_MIN
    else:
        similarity_min = _SIMILARITY_MIN
        by_spelling |= {one.rpartition(".")[2].casefold(): one for one in others}
    return [by_spelling[one] for one in get_close_matches(name.casefold(), by_spelling, 1, similarity_min)]
