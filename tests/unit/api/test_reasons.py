"""The reason that a failed job gets for an exception."""

import traceback

import pytest

from logmq.api.jobs.reasons import TRACEBACK_TITLE, reason_text, with_traceback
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
    assert rest[0].endswith("in raised")
    assert depth < 100 or "  ..." in rest


def test_a_long_chain_keeps_its_root_cause_and_the_last_frames() -> None:
    error = raised(3, "the root cause")
    for number in range(50):
        cause = error
        error = raised(3, f"wrapper {number}")
        error.__cause__ = cause
    reason = reason_text(error)
    assert len(reason) <= JOB_REASON_SIZE_MAX
    for part in ("ValueError: the root cause", "ValueError: wrapper 48", "in raised", "in innermost"):
        assert part in reason


def test_a_program_that_is_installed_as_a_package_keeps_its_frame() -> None:
    packages = ["framework"] * 30 + ["shop"] + ["driver"] * 30
    frames = [f'  File "/venv/site-packages/{package}/a.py", line 1, in call\n    call()\n' for package in packages]
    assert "/shop/" in with_traceback("KeyError", [TRACEBACK_TITLE, *frames, "KeyError\n"])


def test_compiled_frames_do_not_displace_the_programs_innermost_frame() -> None:
    paths = ["/app/tasks.py", "/app/queries.py", *["lib/sqlalchemy/engine/_result_cy.py"] * 100]
    frames = [f'  File "{path}", line 1, in call\n    call()\n' for path in paths]
    assert "/app/queries.py" in with_traceback("KeyError", [TRACEBACK_TITLE, *frames, "KeyError\n"])
