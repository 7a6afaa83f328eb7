"""Runs a scenario in rounds, and summarises each figure over them."""

import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import chain
from math import inf
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.page_cache import fill_free_memory
from bench.peers.peer import Peer
from bench.results import Figures, figure_of

Row = tuple[str, Mapping[str, float]]
"""A row's title, and its values by column. A scenario may yield a row in several parts."""
Rows = Iterator[Row]


@dataclass(frozen=True, slots=True)
class Run:
    """What a scenario is given for one round."""

    directory: Path
    scale: float = 1.0
    round: int = 0
    versions: dict[str, str] = field(default_factory=dict)
    """The versions of the compared programs, which the scenario adds."""
    may_fill_memory: bool = True

    def count(self, full: int, at_least: int = 1) -> int:
        """A size, reduced for a trial."""
        return max(at_least, round(full * self.scale))

    def seconds(self, full: float) -> float:
        """A duration, reduced for a trial."""
        return max(0.3, full * self.scale)

    @contextmanager
    def temporary(self) -> Iterator[Path]:
        """An empty directory on the measured disk."""
        with TemporaryDirectory(prefix="bench-", dir=self.directory) as path:
            yield Path(path)

    def fill_memory(self) -> None:
        """Fill the page cache, except in a small trial, which would be over sooner."""
        if self.may_fill_memory and self.scale >= 1:
            fill_free_memory(self.directory)

    def in_turns[T](self, contenders: Sequence[T]) -> list[T]:
        """The contenders, with another one first in each round."""
        first = self.round % len(contenders)
        return [*contenders[first:], *contenders[:first]]

    def installed(self, *peers: Peer) -> Iterator[Peer]:
        """Those of the peers that are installed, in turns. Notes their versions."""
        for peer in self.in_turns(peers):
            try:
                self.versions[peer.name] = peer.version()
            except FileNotFoundError as error:
                print(f"left out {peer.name}: {error}", file=sys.stderr)
            else:
                yield peer


def column(title: str, values: Mapping[str, float]) -> Rows:
    """The rows for one column, given its values by row."""
    for row, value in values.items():
        yield row, {title: value}


def repeat(scenario: Callable[[Run], Rows], run: Run, round_count: int, end_s: float = inf) -> list[list[Row]]:
    """The rows of each round, which are also shown as progress. No round begins that would end after `end_s`."""
    rounds: list[list[Row]] = []
    for number in range(round_count):
        began_s = time.monotonic()
        rounds.append([])
        for row, values in scenario(replace(run, round=number)):
            shown = ", ".join(f"{title} {value:,.6g}" for title, value in values.items())
            print(f"round {number + 1} of {round_count}: {row}: {shown}", file=sys.stderr)
            rounds[-1].append((row, values))

        now_s = time.monotonic()
        if now_s + (now_s - began_s) > end_s:
            break
    return rounds


def summarise(rounds: Iterable[Iterable[Row]]) -> Figures:
    """Each cell's values, with their median and their range."""
    cells: dict[tuple[str, str], list[float]] = {}
    for row, values in chain.from_iterable(rounds):
        for title, value in values.items():
            cells.setdefault((row, title), []).append(value)

    figures: Figures = {}
    for (row, title), found in cells.items():
        figures.setdefault(row, {})[title] = figure_of(found)
    return figures
