"""Producers and workers of one queue, in every protocol. `job_history` checks the promises of G10."""

import itertools
import time
from collections.abc import Callable
from functools import partial
from random import Random

from tests.faults.history import Partition
from tests.faults.job_history import INFINITY, Ending, Handout, JobHistory
from tests.faults.together.stage import Stage, Steps, Workload, ask
from tests.integration.line_client import LineClient

import logmq

GROUP, TOPIC = "workers", "jobs"
_PATH = f"/groups/{GROUP}/queues/{TOPIC}"
_QUEUE = f"{GROUP} {TOPIC}".encode()
_LOCK_MS = 1000
_RETRY_MS = 20
_ACTIONS = ["done"] * 12 + ["reject"] * 4 + ["retry"] * 3 + ["die"]
_REFUSALS = {"LOCK_LOST", "UNKNOWN_JOB", "JOB_FINISHED"}

Acknowledge = Callable[[str], bool | None]
"""Tells the broker `done`, `reject` or `retry`. Returns whether that took effect, or None if that is unknown."""


class Queues(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        stage.deployment.create_topic(TOPIC, 3, {"retention.ms": "2s"})
        stage.deployment.call("PUT", _PATH)
        stage.deployment.call("PATCH", f"/groups/{GROUP}/settings", {"settings": {"queue.rate.limit": 1000}})
        self._pauses: list[tuple[float, float, float]] = []
        """When each pause was requested and confirmed, and when its end was requested."""
        self._history = JobHistory(crashes_s=stage.deployment.crashes_s)
        self._numbers = itertools.count()
        self._due_s: dict[bytes, float] = {}
        self._sent: dict[bytes, tuple[float, float]] = {}
        """When each confirmed job was sent and confirmed."""
        stage.run("text job producer", stage.over_text(self._send_over_text), is_writer=True)
        stage.run("Python job producer", self._send_with_python(), is_writer=True)
        for number in range(2):
            random = stage.random(f"text worker {number}")
            stage.run("text worker", stage.over_text(partial(self._work_over_text, random)))
            stage.run("HTTP worker", self._work_over_http(stage.random(f"HTTP worker {number}")))
        stage.run("Python worker", self._work_with_python(stage.random("Python worker")))
        stage.run("operator", self._pause_and_resume(), pause_s=0.2, is_writer=True)

    def settle(self) -> None:
        def is_empty() -> bool:
            self.stage.deployment.call("POST", f"{_PATH}/resume")
            queue = self.stage.deployment.call("GET", _PATH)
            return not any(queue[state] for state in ("ready", "delayed", "running"))

        self.stage.until(is_empty, lambda: f"an empty queue: {self.stage.deployment.call('GET', _PATH)}")

    def judge(self) -> list[str]:
        stage, history = self.stage, self._history
        history.sent = [value for value, times_s in self._sent.items() if not stage.may_be_lost(*times_s)]
        for ending in history.endings:
            if stage.may_be_lost(ending.asked_s, ending.confirmed_s):
                ending.confirmed_s = INFINITY
        letters = stage.records(Partition(f"dlq.{TOPIC}.{GROUP}", 0))
        history.dead_letters = [letter["value"].encode() for letter in letters]
        print(f"{len(history.sent)} jobs, {len(history.dead_letters)} dead letters")
        assert history.dead_letters
        in_pauses = [
            f"{one.value!r} was handed out during a pause"
            for asked_s, start_s, end_s in self._pauses
            for one in history.handouts
            if start_s < one.asked_s and one.got_s < end_s and not stage.may_be_lost(asked_s, start_s)
        ]
        return history.anomalies() + in_pauses

    def _pause_and_resume(self) -> Steps:
        queue = self.stage.log.queue(GROUP, TOPIC)
        while True:
            asked_s = time.monotonic()
            queue.pause()
            start_s = time.monotonic()
            yield True
            self._pauses.append((asked_s, start_s, time.monotonic()))
            queue.resume()
            for _ in range(8):
                yield True

    # -- producers ---------------------------------------------------------------------------------------------------

    def _send(self, send: Callable[[bytes, int], None]) -> Steps:
        """`send` stores a value with a delay in milliseconds, or raises."""
        for number in self._numbers:
            value, delay_ms, asked_s = b"job-%d" % number, 0 if number % 4 else 300, time.monotonic()
            self._due_s[value] = asked_s + (delay_ms - 2) / 1000
            send(value, delay_ms)
            self._sent[value] = (asked_s, time.monotonic())
            yield True

    def _send_over_text(self, client: LineClient) -> Steps:
        def send(value: bytes, delay_ms: int) -> None:
            answer = ask(client, b"SEND %b delay=%dms -- %b" % (TOPIC.encode(), delay_ms, value))
            assert answer.startswith(b"OK "), answer

        return self._send(send)

    def _send_with_python(self) -> Steps:
        topic = self.stage.log.topic(TOPIC)
        priority = partial(self.stage.random("priorities").randint, -2, 2)
        return self._send(lambda value, delay_ms: topic.send(value, delay=delay_ms / 1000, priority=priority()))

    # -- workers -----------------------------------------------------------------------------------------------------

    def _work_on(
        self,
        value: bytes,
        attempt: int,
        asked_s: float,
        random: Random,
        acknowledge: Acknowledge,
        *,
        may_die: bool = True,
    ) -> None:
        """Record a job that a worker got, choose its outcome, and record what the broker says to that."""
        got_s = time.monotonic()
        handout = Handout(value, attempt, asked_s, got_s, asked_s + _LOCK_MS / 1000, got_s < self._due_s[value])
        action = "done" if self.stage.is_calm.is_set() else random.choice(_ACTIONS)
        self._history.handouts.append(handout)
        if action == "die" and attempt == 1 and may_die:
            return
        handout.held_until_s = min(handout.held_until_s, time.monotonic())
        if action in {"retry", "die"}:
            acknowledge("retry")
            return
        ending = Ending(value, action, attempt, time.monotonic())
        self._history.endings.append(ending)
        if has_effect := acknowledge(action):
            ending.confirmed_s = time.monotonic()
        elif has_effect is not None:
            self._history.endings.remove(ending)

    def _work_over_text(self, random: Random, client: LineClient) -> Steps:
        def acknowledge(receipt: bytes, action: str) -> bool:
            delay = b" delay=%dms" % _RETRY_MS if action == "retry" else b""
            answer = ask(client, b"%b %b %b%b" % (action.upper().encode(), _QUEUE, receipt, delay))
            assert answer == b"OK" or answer.split()[1].decode() in _REFUSALS, answer
            return answer == b"OK"

        while True:
            asked_s = time.monotonic()
            answer = ask(client, b"TAKE %b wait=200ms lock=%dms" % (_QUEUE, _LOCK_MS))
            if answer != b"NONE":
                assert answer.startswith(b"JOB "), answer
                _, receipt, attempt, _, value = answer.split(b" ")
                self._work_on(value, int(attempt), asked_s, random, partial(acknowledge, receipt))
            yield answer != b"NONE"

    def _work_over_http(self, random: Random) -> Steps:
        def acknowledge(receipt: str, action: str) -> bool | None:
            delay = {"delay_ms": _RETRY_MS} if action == "retry" else {}
            response = self.stage.request("POST", f"{_PATH}/{action}", {"receipt": receipt, **delay})
            assert response is None or response.is_success or response.json()["code"] in _REFUSALS, response.text
            return response and response.is_success

        while True:
            asked_s = time.monotonic()
            response = self.stage.request("POST", f"{_PATH}/take?timeout_ms=200&count=3&lock_ms={_LOCK_MS}")
            jobs = response.raise_for_status().json()["jobs"] if response else []
            for job in jobs:
                value = job["record"]["value"].encode()
                self._work_on(value, job["attempt"], asked_s, random, partial(acknowledge, job["receipt"]))
            yield bool(jobs)

    def _work_with_python(self, random: Random) -> Steps:
        """Its client renews locks, so it abandons no job.

        The client also repeats acknowledgements, so a refusal does not prove that an earlier attempt had no effect.
        Nor does the success of a repeated `reject` prove the opposite: the client takes a lost lock for its own doing.
        """

        def acknowledge(job: logmq.Job[bytes], action: str) -> bool | None:
            try:
                job.retry(_RETRY_MS / 1000) if action == "retry" else getattr(job, action)()
            except logmq.LockLost, logmq.JobFinished, logmq.UnknownJob:
                return None
            return True if action == "done" else None

        with self.stage.log.worker(GROUP, [TOPIC], lock_time=_LOCK_MS / 1000) as worker:
            while True:
                asked_s = time.monotonic()
                for job in worker.take():
                    self._work_on(job.value, job.attempt, asked_s, random, partial(acknowledge, job), may_die=False)
                yield True
