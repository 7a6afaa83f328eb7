"""Jobs that run after others and share keys. They are judged like those of the simulation."""

import json
import time
from random import Random
from uuid import UUID

import msgspec
from tests.faults.together.stage import Stage, Steps, Workload
from tests.simulation.queues.graph_history import GraphHistory, GraphJob, Run

from logmq.records.job_headers import AFTER, EVEN_IF_FAILED, EXCLUSIVE, UNIQUE
from logmq.wire.job_records import JobRecord
from logmq.wire.jobs import JobId, JobReport, JobState

_GROUP = "graphs"
_TOPICS = ["steps", "more-steps"]
_LOCK_MS = 1000
_ACTIONS = ["done"] * 16 + ["retry"] * 2 + ["reject", "die"]


def _path(topic: str) -> str:
    return f"/groups/{_GROUP}/queues/{topic}"


class Conditions(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        self._history = GraphHistory()
        for topic in _TOPICS:
            stage.deployment.create_topic(topic, 2, {})
            stage.deployment.call("PUT", _path(topic))
        stage.deployment.call("PATCH", f"/groups/{_GROUP}/settings", {"settings": {"queue.job.records": True}})

        stage.run("graph producer", self._produce(stage.random("graph producer")), is_writer=True)
        for number, topic in enumerate(_TOPICS * 2):
            stage.run("graph worker", self._work(topic, stage.random(f"graph worker {number}")), pause_s=0)

    def settle(self) -> None:
        def unfinished() -> list[object]:
            queues = [self.stage.deployment.call("GET", _path(topic)) for topic in _TOPICS]
            return [
                queue for queue in queues if queue["ready"] or queue["delayed"] or queue["waiting"] or queue["running"]
            ]

        self.stage.until(lambda: not unfinished(), lambda: f"empty queues: {unfinished()}")

    def judge(self) -> list[str]:
        for job in self._history.jobs.values():
            found = self.stage.deployment.call("GET", f"/groups/{_GROUP}/jobs/{job.uuid}")
            ended = msgspec.convert(found["ended"], JobRecord)
            state = JobState.FAILED if found["in_queue"] else None
            job.final = JobReport(JobId.parse(found["id"]), state, ended.attempts, None, ended=ended)
        print(f"{len(self._history.jobs)} jobs with conditions")
        return self._history.anomalies()

    def _produce(self, random: Random) -> Steps:
        jobs = self._history.jobs
        while True:
            job = GraphJob(str(UUID(int=random.getrandbits(128), version=4)), time.monotonic())
            latest = list(jobs.values())[-5:]
            job.parents = random.sample(latest, min(len(latest), random.choice([0, 0, 1, 2])))
            job.even_if_failed = random.random() < 0.5
            key = random.choice([b"a", b"b"])
            job.unique, job.exclusive = random.choice([(None, None), (None, key), (key, key)])
            headers = {
                AFTER: ",".join(one.uuid for one in job.parents).encode(),
                EVEN_IF_FAILED: job.even_if_failed and b"true",
                UNIQUE: job.unique,
                EXCLUSIVE: job.exclusive,
            }

            jobs[job.uuid] = job
            value = json.dumps({"task": "step", "id": job.uuid}).encode()
            self.stage.log.topic(random.choice(_TOPICS)).send(value, headers=[one for one in headers.items() if one[1]])
            job.is_stored = True
            yield True

    def _work(self, topic: str, random: Random) -> Steps:
        while True:
            asked_s = time.monotonic()
            response = self.stage.request("POST", f"{_path(topic)}/take?timeout_ms=200&lock_ms={_LOCK_MS}")
            taken = response.raise_for_status().json()["jobs"] if response else []
            for one in taken:
                job = self._history.jobs[json.loads(one["record"]["value"])["id"]]
                job.runs.append(run := Run(asked_s, time.monotonic(), asked_s + _LOCK_MS / 1000))
                action = "done" if self.stage.is_calm.is_set() else random.choice(_ACTIONS)
                time.sleep(random.uniform(0, 0.05))  # so that a job that starts too early overlaps with this one
                if action == "die":
                    continue

                run.held_until_s = min(run.held_until_s, time.monotonic())
                delay = {"delay_ms": 20} if action == "retry" else {}
                answer = self.stage.request("POST", f"{_path(topic)}/{action}", {"receipt": one["receipt"], **delay})
                if action == "done" and answer is not None and answer.is_success:
                    job.done_s = time.monotonic()
            if response is None:
                time.sleep(0.05)
            yield bool(taken)
