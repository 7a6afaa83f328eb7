"""The mark of a result whose return value JSON has changed. It is stored data.

The job is done, since its task has had its effects. But `result()` must not pass the JSON off as the return value.

    "19.90" <the problem> <the tag>

The mark is whitespace after the JSON: UTF-8, with a space for each bit 0 and a tab for each bit 1. So the mark needs no
field in acknowledgements, rows or the results topic, no value can be taken for the mark, and a reader that does not
know the mark gets the plain value.
"""

_TO_BLANKS = bytes.maketrans(b"01", b" \t")
_TO_BITS = bytes.maketrans(b" \t", b"01")


def _blanks_of(text: str) -> bytes:
    bits = "".join([f"{byte:08b}" for byte in text.encode(errors="replace")])
    return bits.encode().translate(_TO_BLANKS)


_TAG = _blanks_of("changed")


def changed_result(problem: str, json: bytes) -> bytes:
    """This JSON of a return value, with the mark."""
    return json.rstrip() + _blanks_of(problem) + _TAG


def problem_of_result(json: bytes) -> str | None:
    """What JSON has changed about a return value; None without a mark. `json` is the result, or contains the result."""
    if (end := json.rfind(_TAG)) < 0:  # JSON has no such tabs within its strings
        return None
    start = len(json[:end].rstrip(b" \t"))
    bits = json[start:end].translate(_TO_BITS)
    return bytes([int(bits[at : at + 8], 2) for at in range(0, len(bits), 8)]).decode(errors="replace")
