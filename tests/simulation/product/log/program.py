"""Draws the steps of a history. Each names a method of `Operations`, or `read`; one that does not apply is skipped."""

from __future__ import annotations

from random import Random

_USUAL = {"append": 12, "compact": 3, "wait": 1, "convert": 5, "read": 0.7}
_FEATURES = [
    {"append_in_transaction": 4, "end_transaction": 7},
    {"change_policy": 2},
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
        if random.random() < 0.6:
            weights |= feature
    return random.choices(list(weights), list(weights.values()), k=random.randint(10, 40))
