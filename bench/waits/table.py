"""Measures one request after another, and prints a row for each."""

from __future__ import annotations

import time
from collections.abc import Callable

from bench.waits.timed_broker import LongestTurn
from bench.waits.watcher import Watcher

HEAD = "| Request | Answered after | Another client waited | Longest turn |\n|---|--:|--:|--:|"


def measure(name: str, send: Callable[[], object], watcher: Watcher, turn: LongestTurn) -> float:
    """Print the row of a request. Returns the longest turn of the event loop meanwhile, in seconds."""
    watcher.longest_s(), turn.take_s()
    began_s, outcome = time.monotonic(), ""
    try:
        send()
    except (OSError, EOFError) as error:
        outcome = f" ({error})"
    took_s, wait_s, turn_s = time.monotonic() - began_s, watcher.longest_s(), turn.take_s()
    print(f"| {name} | {took_s:.2f} s{outcome} | {wait_s * 1000:.0f} ms | {turn_s * 1000:.0f} ms |", flush=True)
    return turn_s
