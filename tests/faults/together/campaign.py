"""One test of everything together: all workloads run at once on real brokers, and their clients outlive every fault.

    deployment.py   the brokers, with logins, quotas, a backup, and a relay in front of each
    stage.py        the clients' connections and threads, and `Workload`
    workloads/      one module for each feature, listed in `WORKLOADS`
    faults.py       one function for each fault, and the tables of which applies where

After each fault every client has to make progress again. In the end the history checkers compare what the clients were
told with what is stored. A client that fails and a traceback in a broker's log are findings, too.
"""

import os
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial

from tests.faults.history_checker import check
from tests.faults.together.deployment import Deployment
from tests.faults.together.faults import Fault
from tests.faults.together.stage import Stage, Workload
from tests.faults.together.workloads.celery_tasks import CeleryTasks
from tests.faults.together.workloads.logs import Logs
from tests.faults.together.workloads.new_topics import NewTopics
from tests.faults.together.workloads.queues import Queues
from tests.faults.together.workloads.schedules import Schedules
from tests.faults.together.workloads.table import Table
from tests.faults.together.workloads.transactions import Transactions
from tests.faults.together.workloads.work import Work

WORKLOADS: list[type[Workload]] = [CeleryTasks, Logs, Transactions, Table, Queues, Work, Schedules, NewTopics]
_SHOWN_MAX = 12


def play(
    deployment: Deployment,
    seed: int,
    faults: Sequence[Fault],
    workloads: Sequence[type[Workload]] = WORKLOADS,
) -> None:
    """Inflict the faults in an order that follows from the seed. Raises: AssertionError with all findings."""
    seed = int(os.environ.get("LOGMQ_SEED", seed))
    print(f"seed {seed}, files in {deployment.directory}")
    with deployment, Stage(deployment, seed) as stage:
        for phase in (partial(_inflict, workloads, faults), _settle, _judge):
            try:
                phase(stage)
            except AssertionError as error:
                stage.note_failure(str(error))
    if findings := deployment.logged_bugs() + stage.findings:
        raise AssertionError(_report(findings))


def _inflict(workloads: Sequence[type[Workload]], faults: Sequence[Fault], stage: Stage) -> None:
    random = stage.random("faults")
    for workload in workloads:
        stage.workloads.append(workload(stage))
    stage.await_progress()
    for fault in random.sample(faults, len(faults)):
        print(f"{fault.__name__:28}", end="", flush=True)
        began_s = time.monotonic()
        fault(stage, random)
        ended_s = time.monotonic()
        slowest = ", ".join(stage.await_progress())
        print(f"{ended_s - began_s:5.1f} s, then {time.monotonic() - ended_s:4.1f} s for the clients (last: {slowest})")


def _settle(stage: Stage) -> None:
    stage.stop_writers()
    for workload in stage.workloads:
        workload.settle()


def _judge(stage: Stage) -> None:
    stage.stop_clients()
    for workload in stage.workloads:
        stage.findings += workload.judge()
    print(f"{len(stage.history.sent)} messages, {len(stage.history.committed)} transactions")
    stage.findings += map(str, check(stage.history))
    stage.deployment.verify()


def _report(findings: Sequence[str]) -> str:
    """The first few findings of each kind, which is what they have before the colon."""
    counts: Counter[str] = Counter()
    shown = []
    for finding in findings:
        kind = finding.partition(":")[0]
        counts[kind] += 1
        if counts[kind] <= _SHOWN_MAX:
            shown.append(finding)
    more = [f"{kind}: {count - _SHOWN_MAX} more" for kind, count in counts.items() if count > _SHOWN_MAX]
    return "\n".join([f"{len(findings)} findings", *shown, *more])
