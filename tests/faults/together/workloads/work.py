"""One call of `Topic.work` that has to outlive every fault, with a handler that fails in some first attempts."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor

from tests.faults.together.stage import Stage, Steps, Workload

import logmq

GROUP = TOPIC = "handled"


class Work(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        stage.deployment.create_topic(TOPIC, 2)
        self._topic = stage.log.topic(TOPIC, type=int)
        self._sent: dict[int, tuple[float, float]] = {}
        """When each confirmed job was sent and confirmed."""
        self._handled: list[int] = []
        stage.run("producer for work", self._send(), is_writer=True)
        stage.run("work", self._work())

    def settle(self) -> None:
        """Every job has to be handled, unless a restore may have lost it."""

        def missing() -> list[int]:
            kept = {number for number, times_s in self._sent.items() if not self.stage.may_be_lost(*times_s)}
            return sorted(kept.difference(self._handled))

        self.stage.until(lambda: not missing(), lambda: f"the jobs {missing()} of work")

    def _send(self) -> Steps:
        for number in itertools.count():
            asked_s = time.monotonic()
            self._topic.send(number)
            self._sent[number] = (asked_s, time.monotonic())
            yield True

    def _handle(self, job: logmq.Job[int]) -> None:
        if job.attempt == 1 and job.value % 5 == 0:
            job.retry(0.02)
        else:
            self._handled.append(job.value)

    def _work(self) -> Steps:
        options = {"concurrency": 4, "lock_time": 1, "stop": self.stage.is_over}
        with ThreadPoolExecutor(1) as pool:
            working, count = pool.submit(self._topic.work, self._handle, GROUP, **options), 0
            while not working.done():
                yield count != (count := len(self._handled))
            working.result()
            assert self.stage.is_over.is_set(), "work has returned"
