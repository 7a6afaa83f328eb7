"""Fuzzes each parser: an input is accepted or refused with a documented error, and memory use stays flat."""

from itertools import count
from mmap import mmap

import pytest
from tests.fuzz import campaign
from tests.fuzz.campaign import run, seed_of_run
from tests.fuzz.mutator import Mutator
from tests.fuzz.target import CORPUS, Target
from tests.fuzz.targets import TARGETS

COUNT = 4_000
HTTP_COUNT = 800
"""A whole broker stands behind this parser, so an input takes more time."""


@pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS)
def test_parsers_handle_mutated_inputs(target: Target) -> None:
    """The inputs are the same in every run."""
    print(run(target, HTTP_COUNT if target.name == "http" else COUNT, seed_of_run()))


@pytest.mark.long
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS)
def test_parsers_handle_a_million_inputs(target: Target) -> None:
    """Memory use does not grow after the first fifth of them."""
    print(run(target, 1_000_000, seed_of_run() + 1))


@pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS)
def test_parsers_handle_their_unchanged_corpus(target: Target) -> None:
    """Each parser has a corpus of less than 100 kB."""
    assert target.corpus(), f"no inputs in {CORPUS / target.name}"
    assert sum(map(len, target.corpus())) < 100_000
    with target.opened() as feed:
        for data in target.corpus():
            feed(data)


def test_a_seed_and_a_number_determine_an_input() -> None:
    """Another seed gives other inputs."""
    target = TARGETS["text"]
    numbers = range(100)
    inputs = [Mutator(target, 1).input(number) for number in numbers]
    assert [Mutator(target, 1).input(number) for number in reversed(numbers)] == inputs[::-1]
    assert [Mutator(target, 2).input(number) for number in numbers] != inputs


def test_the_fuzzer_detects_a_parser_that_crashes() -> None:
    """The report has the command that reproduces the input."""

    def weak(data: bytes) -> None:
        assert b"\xf7" not in data

    from contextlib import nullcontext  # noqa: PLC0415

    target = Target("text", lambda: nullcontext(weak))
    with pytest.raises(AssertionError) as found:
        run(target, 20_000, 1)
    assert "tests.fuzz text --seed 1 --first" in "".join(found.value.__notes__)


def test_the_fuzzer_detects_a_parser_that_leaks_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """The planted parser keeps 10 kB for each input."""
    monkeypatch.setattr(campaign, "_REOPENED_EVERY", 2_000)
    kept: list[mmap] = []
    numbers = count()

    def hoard(data: bytes) -> None:
        if next(numbers) % 100 == 0:
            kept.append(mmap(-1, 1 << 20))  # from the kernel: memory that earlier tests have freed would hide it
            kept[-1].write(bytes(1 << 20))

    from contextlib import nullcontext  # noqa: PLC0415

    target = Target("text", lambda: nullcontext(hoard))
    with pytest.raises(AssertionError, match="keeps memory"):
        run(target, 10_000, 1)
