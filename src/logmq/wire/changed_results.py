"""How a queue stores a result whose return value JSON has changed.

The job is done, since its task has had its effects. But `result()` must not pass the JSON off as the return value. So
the worker names the problem in `Ack.result_problem`, and readers get it in a field of that name.

    "19.90" <the problem> <the tag>

In the stored result, the problem is a mark of white space after the JSON: UTF-8, with a space for each bit 0 and a tab
for each bit 1. So the problem lasts exactly as long as the result, also in a queue that keeps no records, and no value
can be taken for the mark. The workers of protocol 4 send their results in this form.
"""

_TO_BLANKS = bytes.maketrans(b"01", b" \t")
_TO_BITS = bytes.maketrans(b" \t", b"01")


def _blanks_of(text: str) -> bytes:
    bits = "".join([f"{byte:08b}" for byte in text.encode(errors="replace")])
    return bits.encode().translate(_TO_BLANKS)


_TAG = _blanks_of("changed")


def stored_result(json: bytes, problem: str) -> bytes:
    """The JSON of a return value, with the mark that says what JSON has changed about the value."""
    return json.rstrip() + _blanks_of(problem) + _TAG


def split_result(stored: bytes | None) -> tuple[bytes | None, str | None]:
    """The JSON of a stored result, and what JSON has changed about the return value, if anything."""
    if stored is None or not stored.endswith(_TAG):
        return stored, None
    json = stored.rstrip(b" \t")
    bits = stored[len(json) : -len(_TAG)].translate(_TO_BITS)
    problem = bytes([int(bits[at : at + 8], 2) for at in range(0, len(bits), 8)])
    return json, problem.decode(errors="replace")
