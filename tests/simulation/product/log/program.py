"""Draws the steps of a history. Each names a method of `Operations`, or `read`; one that does not apply is skipped."""

from __future__ import annotations

from random import Random

_USUAL = {"append": 10, "change_policy": 4, "wait": 3, "convert": 4, "read": 1}
_FEATURES = [
    {"append_in_transaction": 5, "end_transaction": 4},
    {"compact": 3},
    {"change_setting": 2},
    {"delete_records": 2},
    {"expire": 0.5, "empty": 0.3, "create_again": 0.3},
    {"add_partition": 1},
    {"restart": 2},
    {"back_up": 1.5, "restore": 1.5},
]
"""The weights of steps. A history leaves some features out, so that the others meet more often."""


def generate(random: Random) -> list[str]:
    weights = dict(_USUAL)
    for feature in _FEATURES:
        if random.random() < 0.7:
            weights |= feature
    return random.choices(list(weights), list(weights.values()), k=random.randint(10, 40))
