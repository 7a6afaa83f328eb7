"""The reason that a failed job gets for an exception."""

from __future__ import annotations

import traceback

import pytest

from logmq.api.jobs.reasons import reason_text
from logmq.limits import JOB_REASON_SIZE_MAX


def innermost(message: str) -> None:
    raise ValueError(message)


def ping(depth: int, message: str) -> None:
    pong(depth - 1, message) if depth else innermost(message)


def pong(depth: int, message: str) -> None:
    ping(depth, message)


def raised(depth: int, message: str) -> BaseException:
    with pytest.raises(ValueError) as caught:
        ping(depth, message)
    return caught.value


def test_a_short_traceback_follows_the_summary_unchanged() -> None:
    error = raised(1, "no such address")
    assert reason_text(error) == "ValueError: no such address\n" + "".join(traceback.format_exception(error)).rstrip()


def test_an_exception_that_was_never_raised_has_only_its_summary() -> None:
    assert reason_text(ValueError("no")) == "ValueError: no"


@pytest.mark.parametrize("message", ["short", "x" * 100_000, "\udcff" * 1000], ids=["short", "long", "surrogates"])
@pytest.mark.parametrize("depth", [0, 4, 100])
def test_the_summary_and_the_innermost_frames_always_fit(depth: int, message: str) -> None:
    reason = reason_text(raised(depth, message))
    assert len(reason.encode()) <= JOB_REASON_SIZE_MAX
    first, second, *rest = reason.splitlines()
    assert first.startswith("ValueError: ")
    assert second == "Traceback (most recent call last):"
    assert "    raise ValueError(message)" in rest
    assert depth < 100 or rest[0] == "  ..."
