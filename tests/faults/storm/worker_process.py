"""One `logmq worker` of the storm."""

import re
import subprocess
import sys
from pathlib import Path
from random import Random

from tests.faults.storm import application
from tests.faults.storm.application import TIMEOUT_S
from tests.integration.broker import environment

KINDS = ("threads", "coroutines", "processes")
_ROOT = Path(__file__).parents[3]


class WorkerProcess:
    def __init__(self, name: str, kind: str, version: int, address: str, runs: Path, random: Random) -> None:
        self.name = name
        self.kind = kind
        self.slot_count = random.randint(2, 4)
        self.prefetch = "auto" if kind == KINDS[version % len(KINDS)] else random.choice([0, 4])
        self.has_short_grace_period = version % 2 == 1
        self.gate = runs.with_name(f"{name}.gate")
        """While this file exists, some of the worker's jobs do not end."""
        self.log = runs.with_name(f"{name}.log")

        flags = [
            f"--{'processes' if kind == 'processes' else 'concurrency'}={self.slot_count}",
            f"--prefetch={self.prefetch}",
            f"--grace-period={'50ms' if self.has_short_grace_period else '1h'}",
            "--log-level=warning",
        ]
        variables = {
            "LOGMQ_SERVER": address,
            "STORM_WORKER": name,
            "STORM_KIND": kind,
            "STORM_VERSION": str(version),
            "STORM_RUNS": str(runs),
            "STORM_GATE": str(self.gate),
        }
        command = [sys.executable, "-m", "logmq", "worker", f"{application.__name__}:worker_client", *flags]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                command, cwd=_ROOT, env=environment(variables), stdout=subprocess.PIPE, stderr=log
            )
        print(f"start {name} with version {version}:", *flags)

    def is_known_as(self, name_at_broker: str) -> bool:
        return str(self.process.pid) in re.findall(r":(\d+)", name_at_broker)

    def has_noticed_signal(self) -> bool:
        return "waiting for running jobs" in self.log.read_text() or self.process.poll() is not None

    def wait(self) -> int:
        """Returns its exit code. This also waits for its children, since they share its pipe."""
        self.process.communicate(timeout=TIMEOUT_S)
        return self.process.returncode
