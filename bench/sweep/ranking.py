"""Compares the rows of the sweep, and prints them with the worst ones."""

from typing import NamedTuple

from bench.results import format_number, row_line

WORST_COUNT = 10
HEADER = ("row", "items", "client, µs", "broker, µs", "wall, µs", "growth", "gap")


class Cost(NamedTuple):
    """The microseconds for each of `count` items."""

    count: int
    client_us: float
    broker_us: float
    wall_us: float

    @property
    def cpu_us(self) -> float:
        return self.client_us + self.broker_us


class Row(NamedTuple):
    set_up: str
    feature: str
    interface: str

    def __str__(self) -> str:
        return " / ".join(self)


class Outcome(NamedTuple):
    row: Row
    large: Cost
    growth: float
    """The processor time of an item at the large size, divided by that at the usual size."""
    gap: float
    """The processor time at the large size, divided by that of the cheapest interface."""


def compare(costs: dict[Row, list[Cost]]) -> list[Outcome]:
    outcomes = []
    for row, (usual, large) in costs.items():
        rivals = [those[-1] for other, those in costs.items() if other[:2] == row[:2]]
        cheapest_us = min(cost.cpu_us for cost in rivals)
        outcomes.append(Outcome(row, large, large.cpu_us / usual.cpu_us, large.cpu_us / cheapest_us))
    return outcomes


def _print_table(title: str, outcomes: list[Outcome]) -> None:
    print(f"\n{title}\n\n{row_line(HEADER)}|---|{'--:|' * (len(HEADER) - 1)}")
    for row, large, growth, gap in outcomes:
        print(row_line([str(row), *map(format_number, (*large, growth, gap))]), end="")


def print_tables(outcomes: list[Outcome]) -> None:
    _print_table("All rows:", outcomes)
    _print_table("The most growth:", sorted(outcomes, key=lambda one: -one.growth)[:WORST_COUNT])
    _print_table("The widest gaps:", sorted(outcomes, key=lambda one: -one.gap)[:WORST_COUNT])
