"""What the stored scenarios of planted bugs share.

A campaign needs luck to meet a bug, and its seeds change their meaning with the generator. So each planted bug also has
a scenario whose steps are written down. The searches of the campaigns are long tests.
"""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest

from logmq.errors import LogMQError


class NoChance(Random):
    """Takes the first of all choices. So no random fault happens, and a power cut loses all that was not synced."""

    def __init__(self) -> None:
        super().__init__(0)

    def random(self) -> float:
        return 0.999

    def choice(self, choices: Sequence[Any]) -> Any:
        return choices[0]

    def randint(self, lowest: int, _highest: int) -> int:
        return lowest


def check_exposed(plant: Callable[[pytest.MonkeyPatch], None], scenario: Callable[[], object]) -> None:
    """The scenario must pass, and then fail with the bug. A `TypeError` from an outdated plant does not count."""
    scenario()
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        with pytest.raises((AssertionError, LogMQError)) as raised:
            scenario()
    print(f"found: {raised.value!r:.200}")
