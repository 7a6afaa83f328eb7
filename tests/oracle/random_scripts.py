"""Scripts from a seed: transactions and rebalances as clients run them, mixed with retries, zombies and timeouts."""

import random

from tests.oracle.playing import Script
from tests.oracle.producers import PROTOCOLS
from tests.oracle.scripts import script

_STEP_COUNT = 40


def random_script(seed: int) -> Script:
    """The same script for the same seed."""
    writer = _Writer(random.Random(seed))
    protocol = writer.rng.choice(list(PROTOCOLS))
    steps = ["A init", "I init"]
    while len(steps) < _STEP_COUNT:
        steps += writer.next_steps()
    return script(protocol, ", ".join(steps))


class _Writer:
    """Knows who has started, but none of the answers."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self._owner = "A"
        """The producer that was the last to start."""
        self._started = ["A"]
        self._members = rng.choice(["cd", "mn"])
        self._timeouts_left = rng.choice([0, 0, 0, 1, 2])
        self._group_weight = rng.choice([1, 6, 20])

    def next_steps(self) -> list[str]:
        weights = {
            self._produce: 6,
            self._commit_offset: 4,
            self._end: 4,
            self._repeat: 3,
            self._start: 1,
            self._bump: 1,
            self._time_out: 1,
            self._produce_idempotently: 1,
            self._look: 3,
            self._act_as_member: self._group_weight,
        }
        return self.rng.choices(list(weights), list(weights.values()))[0]()

    def _sometimes(self, *options: str) -> str:
        return self.rng.choice(options) if self.rng.random() < 0.15 else ""

    def _producer(self) -> str:
        return self._sometimes(*self._started) or self._owner

    def _after(self, add: str, step: str) -> list[str]:
        return [step] if self._sometimes("without add") else [add, step]

    def _produce(self) -> list[str]:
        producer, partition = self._producer(), self.rng.choice("01")
        option = self._sometimes("stale", "stale", "gap")
        return self._after(f"{producer} add {partition}", f"{producer} produce {partition} {option}")

    def _commit_offset(self) -> list[str]:
        producer, member = self._producer(), self.rng.choice(["", *self._members])
        option = self._sometimes("stale", "earlier", "earlier", "future")
        return self._after(f"{producer} add-group", f"{producer} offset {self.rng.choice('01')} {member} {option}")

    def _end(self) -> list[str]:
        return [f"{self._producer()} {self.rng.choice(['commit', 'commit', 'abort'])} {self._sometimes('stale')}"]

    def _repeat(self) -> list[str]:
        return [f"{self._producer()} {self.rng.choice(['retry', 'retry', 'late 1', 'late 2', 'late 4'])}"]

    def _start(self) -> list[str]:
        self._owner = self.rng.choice("AB")
        self._started.append(self._owner)
        return [f"{self._owner} init"]

    def _bump(self) -> list[str]:
        return [f"{self._producer()} bump {self._sometimes('stale')}"]

    def _time_out(self) -> list[str]:
        self._timeouts_left -= 1
        recovery = self.rng.choice([[], [f"{self._owner} abort"], [f"{self._owner} bump"]])
        return ["timeout", *recovery] if self._timeouts_left >= 0 else []

    def _produce_idempotently(self) -> list[str]:
        return [self.rng.choice(["I produce 0", "I produce 1", "I retry", "I late 2"])]

    def _look(self) -> list[str]:
        find = f"find-time {self.rng.choice(['latest', 'largest', self.rng.randrange(1, _STEP_COUNT)])}"
        return [self._sometimes("delete-group", "delete-offset 0") or self.rng.choice(["read", "offsets", find])]

    def _act_as_member(self) -> list[str]:
        member, option = self.rng.choice(self._members), self._sometimes("earlier", "earlier", "future")
        proceed = "sync" if member in "cd" else "heartbeat"
        actions = ["join", "join", "leave", proceed, proceed, f"heartbeat {option}"]
        return [f"{member} {self.rng.choice([*actions, f'offset 0 {option}', f'offset 1 {option}'])}"]
