"""Long use of a broker for tasks: every feature of jobs at once, with clients and workers that come and go.

The work is divided into rounds. In a round, each scenario enqueues some jobs in its own thread, waits for them, and
checks how they have ended. No scenario counts on anything being quick. If a job must not start yet, it is due in an
hour or its queue is paused, and the scenario releases it.
"""

import re
import subprocess
import sys
import time
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Self

from tests.faults import soak_app as app
from tests.faults.soak_app import mq
from tests.integration.broker import BrokerProcess, environment
from tests.support.waiting import until

import logmq

FLAGS = [
    "--segment-size-bytes=64KiB",
    "--retention-check-interval-ms=500ms",
    "--checkpoint-interval-ms=2s",
    "--journal-file-size-bytes=8MiB",
    "--producer-id-expiration-ms=1m",
]
GROUP = "tasks"
HOUR_S = 3600.0
_TIMEOUT_S = 120.0
"""Only ends a test that would hang."""
_WORKER_COUNT = 2
_ROOT = Path(__file__).parents[2]


def topic_of(queue: str) -> str:
    return f"tasks.queue.{queue}"


class TaskSoak:
    """The producer and the workers of a broker, within a `with` block."""

    def __init__(self, broker: BrokerProcess, directory: Path, seed: int) -> None:
        self._address = f"127.0.0.1:{broker.port}"
        self._directory = directory
        self._seed = seed
        self._runs = directory / "runs"
        self._worker_log = directory / "workers.log"
        self._workers: deque[subprocess.Popen[bytes]] = deque()
        self._numbers = count()
        self._expected_runs: dict[str, int] = {}
        """How often each line has to be in the file of runs."""
        self._orders: list[list[str]] = []
        """Lines that have to be there in this order."""
        self._family: tuple[list[str], list[logmq.TaskJob[str]], logmq.TaskJob[list[str]]] | None = None
        """The tokens and the jobs of some parents that wait for the next round, and their child."""

    def __enter__(self) -> Self:
        self._runs.touch()
        mq.configure(self._address, timeout=_TIMEOUT_S)
        for queue in app.QUEUES:
            mq.create_topic(topic_of(queue), settings={"retention.ms": "2s"})
            mq.queue(GROUP, topic_of(queue)).create()

        ranked = mq.queue(GROUP, topic_of("ranked"))
        ranked.set_limits(max_in_progress=1)  # so that its jobs run in the order in which they are handed out
        ranked.configure(lock_time=HOUR_S)  # so that no job runs again because its worker was slow
        for _ in range(_WORKER_COUNT):
            self._start_worker()
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self._workers:
            worker.kill()
            worker.wait()
        mq.close()

    def keep_for(self, seconds: float) -> None:
        """Set how long results, records, deduplication ids and the dead letters of the existing topics are kept."""
        mq.queue(GROUP, topic_of("default")).configure(result_retention=seconds, dedup_window=seconds)
        for topic in mq.topics():
            if topic.startswith(("dlq.", "results.")):
                mq.alter_topic(topic, settings={"retention.ms": f"{seconds:.0f}s"})

    def drop_holds(self) -> None:
        """Let retention delete finished jobs now. By itself, the broker moves its holds only every ten seconds."""
        mq.queue(GROUP, topic_of("default")).configure(hold_retention=False)

    def run_round(self, number: int, *, restarts_worker: bool) -> None:
        """Run all scenarios at once. Raises: the error of any of them."""
        scenarios = [
            self._burst, self._delays, self._priorities_and_expiry, self._parents, self._failing_parent, self._unique,
            self._exclusive, self._dedup_ids, self._retries, self._snooze, self._operator_retry, self._cancels,
            self._short_lived_client,
        ]  # fmt: skip
        with ThreadPoolExecutor(len(scenarios)) as threads:
            running = [threads.submit(one, Random(f"{self._seed} {number} {one.__name__}")) for one in scenarios]
            if restarts_worker:
                self._start_worker()
                self._stop_worker()
            for one in running:
                one.result()

    def finish(self) -> None:
        """Let the last jobs run, stop the workers and the client, and check all runs since the start."""
        self._release_family()
        until(lambda: not any(one.ready + one.delayed + one.waiting + one.running for one in mq.queues(GROUP)))
        while self._workers:
            self._stop_worker()

        lines = self._runs.read_text().splitlines()
        runs = Counter(lines)
        wrong = {
            line: f"{runs[line]} runs instead of {self._expected_runs.get(line, 0)}"
            for line in runs.keys() | self._expected_runs.keys()
            if runs[line] != self._expected_runs.get(line, 0)
        }
        assert not wrong, wrong
        places = {line: place for place, line in enumerate(lines)}
        for order in self._orders:
            actual = sorted(order, key=places.__getitem__)
            assert actual == order, f"jobs ran in the order {actual}"
        print(f"{next(self._numbers)} tokens, {len(lines)} lines in the file of runs")

    # -- workers -----------------------------------------------------------------------------------------------------

    def _start_worker(self) -> None:
        command = [sys.executable, "-m", "logmq", "worker", f"{app.__name__}:mq", "--concurrency=4"]
        command += ["--log-level=warning", f"--grace-period={_TIMEOUT_S:.0f}s"]
        variables = environment({"LOGMQ_SERVER": self._address, app.RUNS_VARIABLE: str(self._runs)})
        with self._worker_log.open("ab") as log:
            worker = subprocess.Popen(command, cwd=_ROOT, env=variables, stdout=log, stderr=log)
        self._workers.append(worker)
        until(lambda: self._is_listed(worker), failure=self._worker_log.read_text)

    def _is_listed(self, worker: subprocess.Popen[bytes]) -> bool:
        return any(str(worker.pid) in re.findall(r"\d+", one.name) for one in mq.list_workers())

    def _stop_worker(self) -> None:
        """Stop the oldest worker as a deployment does, which must not cost any job an attempt."""
        self._workers[0].terminate()
        code = self._workers[0].wait(_TIMEOUT_S)
        self._workers.popleft()
        assert code == 0, self._worker_log.read_text()

    def kill_worker(self) -> None:
        """Replace the oldest worker with kill -9. Between rounds it has no jobs, so the runs can still be counted."""
        worker = self._workers.popleft()
        worker.kill()
        worker.wait()
        until(lambda: not self._is_listed(worker), failure="the broker still lists a worker that was killed")
        self._start_worker()

    # -- scenarios ---------------------------------------------------------------------------------------------------

    def _token(self, kind: str, runs: int = 1) -> str:
        """The token for a new job, which has to run so many times."""
        token = f"{kind}-{next(self._numbers):08}"
        self._expected_runs[token] = runs
        return token

    def _burst(self, rng: Random) -> None:
        """Jobs of many sizes in several queues; one of them is looked up in every way."""
        calls = [(self._token("burst"), "x" * rng.choice((0, 100, 2_000))) for _ in range(30)]
        tasks = [app.echo.using(queue=queue) for queue in ("default", "mail", "reports")]
        jobs = mq.enqueue_many(rng.choice(tasks).bind(*call) for call in calls)
        for job, (token, padding) in zip(jobs, calls, strict=True):
            assert job.result(_TIMEOUT_S) == token + padding

        job = app.echo.job(jobs[0].uuid)
        assert job.status().state == "done"
        assert _outcomes(job) == ["done"]
        assert job.uuid in [found.uuid for found in mq.search_jobs(job.uuid, limit=1)]
        assert "echo" in until(lambda: [task.name for task in mq.list_tasks() if task.name == "echo"])

    def _delays(self, rng: Random) -> None:
        start_s = time.time()
        delays_s = [rng.uniform(0.05, 0.5) for _ in range(4)]
        jobs = [app.tell_time.using(delay=delay_s).enqueue(self._token("delayed")) for delay_s in delays_s]
        for job, delay_s in zip(jobs, delays_s, strict=True):
            assert job.result(_TIMEOUT_S) > start_s + delay_s - 0.01, "a job ran before it was due"

    def _priorities_and_expiry(self, rng: Random) -> None:
        queue = mq.queue(GROUP, topic_of("ranked"))
        task = app.echo.using(queue="ranked")
        tokens = {priority: self._token("ranked") for priority in rng.sample(range(-100, 101), 4)}
        self._orders.append([tokens[priority] for priority in sorted(tokens, reverse=True)])

        queue.pause()
        jobs = [task.using(priority=priority, expires=HOUR_S).enqueue(token) for priority, token in tokens.items()]
        late = task.using(expires=0.05).enqueue(self._token("late", runs=0))
        time.sleep(0.1)
        assert jobs[-1].status().state == "ready"
        queue.resume()

        assert [job.result(_TIMEOUT_S) for job in jobs] == list(tokens.values())
        assert _end_of(late).state == "expired"

    def _parents(self, rng: Random) -> None:
        """A family waits until the next round has its own, so some job always needs the results of others."""
        tokens = [self._token("parent") for _ in range(rng.randint(1, 3))]
        parents = [
            app.echo.using(queue=rng.choice(("default", "mail")), delay=HOUR_S).enqueue(token) for token in tokens
        ]
        child = app.join.using(after=parents).enqueue(self._token("child"))
        assert child.status().state == "waiting"

        self._release_family()
        self._family = tokens, parents, child

    def _release_family(self) -> None:
        if self._family is not None:
            tokens, parents, child = self._family
            for parent in parents:
                _release(parent)
            assert child.result(_TIMEOUT_S) == tokens

    def _failing_parent(self, _: Random) -> None:
        """The parent's dead letter is left to retention. The child is cancelled, since it would keep results."""
        token = self._token("failing", runs=2)
        parent = app.fail.using(delay=HOUR_S).enqueue(token)
        orphan = app.echo.using(after=parent).enqueue(self._token("orphan", runs=0))
        cleaner = app.echo.using(after=parent, even_if_failed=True).enqueue(self._token("cleaner"))
        _release(parent)

        status = _end_of(parent)
        assert (status.state, status.attempts) == ("failed", 2)
        assert f"ValueError: {token}" in status.error
        assert _end_of(cleaner).state == "done"
        assert _end_of(orphan).state == "failed"
        assert mq.cancel_jobs("echo", "failed") == 1

    def _unique(self, _: Random) -> None:
        token = self._token("unique")
        first, *repeats = [app.rebuild.using(delay=HOUR_S).enqueue(token) for _ in range(3)]
        until(lambda: all(_outcomes(job) == ["duplicate"] for job in repeats))

        assert mq.retry_jobs("rebuild", "delayed") == 1
        assert [job.result(_TIMEOUT_S) for job in (first, *repeats)] == [token] * 3

    def _exclusive(self, _: Random) -> None:
        tokens = [self._token("exclusive") for _ in range(3)]
        lines = [line for token in tokens for line in (token, f"{token} ends")]
        self._expected_runs.update(dict.fromkeys(lines, 1))
        self._orders.append(lines)

        for job in mq.enqueue_many(app.take_turn.bind(token, key=tokens[0]) for token in tokens):
            job.result(_TIMEOUT_S)

    def _dedup_ids(self, _: Random) -> None:
        token = self._token("first")
        task = app.echo.using(dedup_id=token)
        first = task.enqueue(token)
        assert first.result(_TIMEOUT_S) == token

        repeat = task.enqueue(self._token("repeat", runs=0))
        assert _end_of(repeat).state == "duplicate"

    def _retries(self, _: Random) -> None:
        job = app.fail_twice.enqueue(self._token("retried", runs=3))
        assert job.result(_TIMEOUT_S) == 3
        assert _outcomes(job) == ["retried", "retried", "done"]

    def _snooze(self, _: Random) -> None:
        job = app.snooze_once.enqueue(self._token("snoozed", runs=2), self._directory / "snoozed")
        assert job.result(_TIMEOUT_S) == 1, "a snooze used an attempt"

    def _operator_retry(self, _: Random) -> None:
        repair = self._directory / "repaired"
        token = self._token("repaired", runs=2)
        job = app.fail_until_repaired.enqueue(token, repair)
        assert _end_of(job).state == "failed"
        assert [found.uuid for found in mq.search_jobs(token, state="failed", queue="default")] == [job.uuid]

        repair.touch()
        assert mq.retry_jobs("fail_until_repaired") == 1
        assert job.result(_TIMEOUT_S) == token
        repair.unlink()

    def _cancels(self, _: Random) -> None:
        jobs = [app.unwanted.using(delay=HOUR_S).enqueue(self._token("unwanted", runs=0)) for _ in range(3)]
        assert jobs[-1].cancel()
        assert mq.cancel_jobs("unwanted") == 2

        started = app.run_until_cancelled.enqueue(self._token("interrupted"))
        until(lambda: started.status().progress == "started", pause_s=0.1)
        assert started.cancel()
        assert [_end_of(job).state for job in (*jobs, started)] == ["cancelled"] * 4

    def _short_lived_client(self, _: Random) -> None:
        """A script that has its own connections and producer id, and also gives up a wait."""
        token = self._token("script")
        with logmq.Client(self._address, timeout=_TIMEOUT_S) as client:
            job = client.remote_task("echo", str).using(delay=0.2).enqueue(token)
            with suppress(logmq.TimedOut):
                job.result(0.05)
        assert app.echo.job(job.uuid).result(_TIMEOUT_S) == token


def _release(job: logmq.TaskJob[Any]) -> None:
    """Make a delayed job ready, as an operator can."""
    (found,) = mq.search_jobs(job.uuid, state="delayed")
    assert mq.queue(GROUP, topic_of(found.queue)).retry(found.id) == 1


def _end_of(job: logmq.TaskJob[Any]) -> logmq.TaskStatus[Any]:
    """Wait until a job has ended in any way."""
    with suppress(logmq.TaskFailed):
        job.result(_TIMEOUT_S)
    return job.status()


def _outcomes(job: logmq.TaskJob[Any]) -> list[str]:
    return [record.outcome for record in job.history()]
