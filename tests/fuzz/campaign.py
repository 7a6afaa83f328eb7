"""Runs a fuzz target on inputs from a seed, and checks that its memory does not grow."""

import ctypes
import gc
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from time import process_time

from tests.fuzz.mutator import Mutator
from tests.fuzz.target import Target
from tests.simulation.seeds import SEED_VARIABLE

_REOPENED_EVERY = 20_000
"""Inputs after which a target begins anew: what it was sent to keep is no leak."""
_WARM_PART = 5
"""Memory is compared from a fifth of the way on."""
_GROWTH_MAX = 24 << 20
"""Schemas of the Kafka protocol, which are loaded as they are met, take 10 MB."""
_INPUT_S_MAX = 5.0


@dataclass(frozen=True, slots=True)
class Result:
    """What a run was."""

    target: str
    count: int
    seed: int
    cpu_s: float
    growth_bytes: int

    def __str__(self) -> str:
        rate = self.count / self.cpu_s if self.cpu_s else 0
        growth = self.growth_bytes / 1e6
        return (
            f"{self.target}: {self.count:,} inputs from seed {self.seed}, {rate:,.0f}/s of CPU time, {growth:+.1f} MB"
        )


def seed_of_run() -> int:
    """The seed that the environment names, or the usual one."""
    return int(os.environ.get(SEED_VARIABLE, "17"))


def run(target: Target, count: int, seed: int, *, first: int = 0) -> Result:
    """Give a target the inputs `[first, first + count)` of a seed.

    Raises: AssertionError, what the target raised; either with the input, and how to have it again.
    """
    mutator, began, before = Mutator(target, seed), process_time(), 0
    warm = first + count // _WARM_PART // _REOPENED_EVERY * _REOPENED_EVERY
    late: list[int] = []
    for start in range(first, first + count, _REOPENED_EVERY):
        if start == warm:
            before = _memory_bytes()
        with target.opened() as feed:
            for number in range(start, min(start + _REOPENED_EVERY, first + count)):
                _give(feed, mutator.input(number), target, seed, number)
        if warm > first and start + _REOPENED_EVERY > first + count - count // _WARM_PART:
            late.append(_memory_bytes())
    growth = min(late) - before if late else 0  # the least, as one large request leaves 50 MB behind for a while
    assert growth < _GROWTH_MAX, f"{target.name} keeps memory: {growth / 1e6:.1f} MB more than after {warm - first:,}"
    return Result(target.name, count, seed, process_time() - began, growth)


def _give(feed: Callable[[bytes], None], data: bytes, target: Target, seed: int, number: int) -> None:
    began = process_time()  # a busy machine is no error
    try:
        feed(data)
        took_s = process_time() - began
        assert took_s < _INPUT_S_MAX, f"an input of {len(data)} bytes took {took_s:.1f} s of CPU time"
    except Exception as error:
        error.add_note(f"The input: {data!r}")
        error.add_note(f"To run it again: python -m tests.fuzz {target.name} --seed {seed} --first {number} --count 1")
        raise


def _memory_bytes() -> int:
    """Without what glibc keeps of freed memory."""
    gc.collect()
    getattr(ctypes.CDLL(None), "malloc_trim", int)(0)
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")
