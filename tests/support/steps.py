"""Counts the steps that the product takes, for the budgets of a job. Unlike times, they are the same anywhere."""

from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path
from types import FrameType
from typing import Any

import logmq

_SOURCE = str(Path(logmq.__file__).parent)
_CODEC_FUNCTIONS = {"encode", "decode", "dumps", "loads"}
_CODEC_MODULES = ("msgspec", "_pickle")
_SLACK = 0.1
"""How far a count may fall below its budget. Versions of Python differ a little in what they report as a call."""


class Steps:
    """A function for `sys.setprofile`. It counts `calls` of LogMQ's functions, `encodings`, and the given steps."""

    def __init__(self, steps: Mapping[Callable[..., Any], str], who: Callable[[], str]) -> None:
        """`steps` has the name under which each function is counted. `who` names the party that is running."""
        self.counts = Counter[str]()
        self._names = {function.__code__: name for function, name in steps.items()}
        self._who = who

    def __call__(self, frame: FrameType, event: str, called: Any) -> None:
        code = frame.f_code
        is_ours = code.co_filename.startswith(_SOURCE)
        if event == "call":
            if is_ours and not code.co_name.startswith("<"):  # only some versions call comprehensions
                self._count("calls")
            if code in self._names:
                self._count(self._names[code])
        elif event == "c_call" and is_ours and _is_codec(called):
            self._count("encodings")

    def _count(self, step: str) -> None:
        self.counts[f"{self._who()}: {step}"] += 1


def _is_codec(function: Any) -> bool:
    """Whether it makes or reads JSON, MessagePack or a pickle."""
    module = function.__module__ or type(function.__self__).__module__
    return function.__name__ in _CODEC_FUNCTIONS and module.startswith(_CODEC_MODULES)


def check_budget(per_job: Mapping[str, float], budget: Mapping[str, float]) -> None:
    """Fail if a job takes more steps than its budget, or so few that the budget would not protect the gain."""
    found = {step: round(per_job.get(step, 0), 2) for step in budget}
    over = [step for step, limit in budget.items() if found[step] > limit]
    assert not over, f"a job has become dearer in {over}; remove steps, or justify a higher budget: {found}"
    under = [step for step, limit in budget.items() if found[step] < limit * (1 - _SLACK) - _SLACK]
    assert not under, f"a job has become cheaper in {under}; lower the budget to keep that: {found}"
