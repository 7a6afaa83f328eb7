"""Producers and workers of a queue that speak the text protocol to real brokers, outlive them, and write a history."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Self

from tests.faults.job_history import Ending, Handout, JobHistory
from tests.integration.line_client import LineClient
from tests.integration.stored_queue import get

import logmq

QUEUE = b"workers jobs"
LOCK_S = 1.0
_REFUSALS = (b"ERR LOCK_LOST", b"ERR UNKNOWN_JOB", b"ERR JOB_FINISHED")


def prepare(port: int) -> None:
    """Create the topic and its queue."""
    with LineClient(port) as client:
        assert client.ask(b"CREATE jobs 3 format=batch retention.ms=2s") == b"OK"
        assert client.ask(b"TAKE " + QUEUE) == b"NONE"


class JobLoad:
    """Runs during a `with` block. `choose_port` names a broker that was running a moment ago."""

    def __init__(self, seed: int, choose_port: Callable[[], int]) -> None:
        self.history = JobHistory()
        self._choose_port = choose_port
        self._numbers = itertools.count()
        self._due_s: dict[bytes, float] = {}
        self._is_calm = self._is_over = False
        steps = [self._produce] * 2 + [self._work] * 6
        self._threads = [
            threading.Thread(target=self._repeat, args=(step, Random(f"{seed} {number}")), daemon=True)
            for number, step in enumerate(steps)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over = True
        for thread in self._threads:
            thread.join()

    def await_progress(self, count: int) -> None:
        """Wait until workers have tried to finish so many more jobs."""
        goal, deadline = len(self.history.endings) + count, time.monotonic() + 90
        while len(self.history.endings) < goal:
            assert time.monotonic() < deadline, "the workers get no jobs"
            time.sleep(0.005)

    def finish(self) -> list[str]:
        """Let the workers empty the queue, and return the anomalies."""
        self._is_calm, deadline = True, time.monotonic() + 90
        for thread in self._threads[:2]:
            thread.join()
        port = self._choose_port()
        while any(
            (queue := get(port, "/groups/workers/queues/jobs"))[state] for state in ("ready", "delayed", "running")
        ):
            assert time.monotonic() < deadline, f"the queue is stuck: {queue}"
            time.sleep(0.1)
        self.__exit__()
        with logmq.Client(f"127.0.0.1:{port}") as log:
            self.history.dead_letters = [letter.value for letter in log.topic("dlq.jobs.workers").read()]
        return self.history.anomalies()

    def _repeat(self, step: Callable[[LineClient, Random], None], random: Random) -> None:
        def goes_on() -> bool:
            return not self._is_over and not (self._is_calm and step == self._produce)

        while goes_on():
            with suppress(OSError, EOFError), LineClient(self._choose_port(), timeout_s=10) as client:
                while goes_on():
                    step(client, random)
            time.sleep(0.02)

    def _produce(self, client: LineClient, random: Random) -> None:
        value, delay_ms = b"job-%d" % next(self._numbers), random.choice([0, 0, 0, 300])
        self._due_s[value] = time.monotonic() + (delay_ms - 2) / 1000
        if client.ask(b"SEND jobs/%d delay=%dms -- %b" % (random.randrange(3), delay_ms, value)).startswith(b"OK"):
            self.history.sent.append(value)
        time.sleep(0.005)

    def _work(self, client: LineClient, random: Random) -> None:
        asked_s = time.monotonic()
        answer = client.ask(b"TAKE %b wait=200ms lock=%dms" % (QUEUE, LOCK_S * 1000))
        if not answer.startswith(b"JOB "):
            return
        _, receipt, attempt, _, value = answer.split(b" ")
        got_s = time.monotonic()
        handout = Handout(value, int(attempt), asked_s, got_s, asked_s + LOCK_S, got_s < self._due_s[value])
        self.history.handouts.append(handout)
        action = "done" if self._is_calm else random.choice(["done"] * 12 + ["reject"] * 4 + ["retry"] * 3 + ["die"])
        if action == "die" and handout.attempt == 1:
            return
        handout.held_until_s = min(handout.held_until_s, time.monotonic())
        if action in {"retry", "die"}:
            client.ask(b"RETRY %b %b delay=20ms" % (QUEUE, receipt))
            return
        ending = Ending(value, action, handout.attempt, time.monotonic())
        self.history.endings.append(ending)
        answer = client.ask(b"%b %b %b" % (action.upper().encode(), QUEUE, receipt))
        if answer == b"OK":
            ending.confirmed_s = time.monotonic()
        elif answer.startswith(_REFUSALS):
            self.history.endings.remove(ending)
