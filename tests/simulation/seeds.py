"""The seeds of a campaign, and the report of a failure."""

import os
import random
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

import pytest

SEED_VARIABLE = "LOGMQ_SEED"
FIRST_FRESH = int(os.environ.setdefault("FIRST_FRESH_SEED", str(random.randrange(10_000, 99_000))))
"""Beyond the seeds of the long run. It is in the environment so that all processes of a run agree on it."""
PARTS_ASKED_FOR: set[str] = set()
"""Filled by `selection.py` before the tests are collected."""
_STORY_LINES = 400


def seeds(count: int, *more: int) -> Sequence[int]:
    """The first `count` seeds and some others, or only the one set in the environment."""
    seed = os.environ.get(SEED_VARIABLE)
    return [*range(count), *more] if seed is None else [int(seed)]


def fresh(count: int = 1) -> list[pytest.ParameterSet]:
    """Seeds that differ in each run of `make test-release`. No other run has any."""
    if "release" not in PARTS_ASKED_FOR:
        return []
    return [pytest.param(FIRST_FRESH + number, marks=pytest.mark.release) for number in range(count)]


def before_release(some: Iterable[int]) -> list[pytest.ParameterSet]:
    """These seeds in `make test-release`, because CI has no time for them."""
    return [pytest.param(seed, marks=pytest.mark.release) for seed in some]


def at_length(some: Iterable[int]) -> list[pytest.ParameterSet]:
    """These seeds in `make test-long`. Other runs do not even collect them, since there are thousands."""
    if "long" not in PARTS_ASKED_FOR:
        return []
    return [pytest.param(seed, marks=pytest.mark.long) for seed in some]


def more_at_length(short: int, long: int, fresh_count: int = 1) -> list[int | pytest.ParameterSet]:
    """So many seeds for CI, the others up to `long` for the long run, and fresh ones before a release."""
    if SEED_VARIABLE in os.environ:
        return list(seeds(0))
    return [*range(short), *at_length(range(short, long)), *fresh(fresh_count)]


@contextmanager
def explaining(seed: int, trace: list[str]) -> Iterator[None]:
    """Add the seed and the disk's story to any error."""
    try:
        yield
    except Exception as error:
        error.add_note("The disk's last calls:\n" + "\n".join(trace[-_STORY_LINES:]))
        error.add_note(f"To run it again: {SEED_VARIABLE}={seed}")
        raise
