"""Plays a script against a broker and returns the answers.

A script is a list of steps, separated by commas. Most steps name an actor, one of its methods and the arguments:

    A init, A add 0, A produce 0, B init, A commit, read

| actor | is |
|---|---|
| `A`, `B` | producers with the same transactional id (producers.py) |
| `I`, `J` | idempotent producers without a transactional id |
| `c`, `d` | members of a classic group (members.py) |
| `m`, `n` | members of a consumer group (KIP-848) |

`timeout` lets the open transaction time out. The other steps without an actor are in `_STEPS`. Every script ends with a
look at the transaction, the records and the offsets.
"""

import time
from collections.abc import Callable
from contextlib import closing
from typing import NamedTuple

from tests.oracle.members import ClassicMember, ConsumerMember
from tests.oracle.producers import PROTOCOLS, Producer
from tests.oracle.routing import Router
from tests.oracle.scene import Scene

_LONG_TIMEOUT_MS = 600_000
_SHORT_TIMEOUT_MS = 1_500
_STEPS = {
    "describe": Scene.describe_transaction,
    "read": Scene.read,
    "offsets": Scene.fetch_offsets,
    "find-time": Scene.find_time,
    "delete-group": Scene.delete_group,
    "delete-offset": Scene.delete_offset,
}


class Script(NamedTuple):
    """Steps, and the protocol that the producers speak: a key of `PROTOCOLS`."""

    protocol: str
    text: str

    @property
    def steps(self) -> list[str]:
        return [*(" ".join(step.split()) for step in self.text.split(",")), "describe", "read", "offsets"]


class _TooSlow(Exception):
    """A transaction may have timed out before the step that was to let it."""


def play(script: Script, port: int, move_time: Callable[[float], None] | None = None) -> list[str]:
    """The answer to each step. `move_time` moves the broker's clock by seconds; without it, timeouts take time."""
    timeout_ms = _SHORT_TIMEOUT_MS if "timeout" in script.steps and move_time is None else _LONG_TIMEOUT_MS
    while True:
        try:
            with closing(Router(port)) as router:
                return _play(script, Scene(router, timeout_ms), move_time)
        except _TooSlow:
            timeout_ms *= 2


def _play(script: Script, scene: Scene, move_time: Callable[[float], None] | None) -> list[str]:
    classic: list[ClassicMember] = []
    members = {name: ClassicMember(scene, classic) for name in "cd"} | {id: ConsumerMember(scene, id) for id in "mn"}
    versions = PROTOCOLS[script.protocol]
    actors = members | {name: Producer(scene, versions, transactional=name in "AB") for name in "ABIJ"}
    answers, since_s = [], time.monotonic()
    for scene.step_number, step in enumerate(script.steps, 1):
        first, *rest = step.split()
        if first == "timeout":
            if move_time is not None:
                move_time(scene.timeout_ms / 1000 + 1)
            scene.await_timeout()
            answers.append("ok")
            since_s = time.monotonic()
        elif first in _STEPS:
            answers.append(_STEPS[first](scene, *rest))
        else:
            method = getattr(actors[first], rest[0].replace("-", "_"))
            answers.append(method(*(members.get(argument, argument) for argument in rest[1:])))
        if (time.monotonic() - since_s) * 1000 >= scene.timeout_ms:
            raise _TooSlow
    return answers
