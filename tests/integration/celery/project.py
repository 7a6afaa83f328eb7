"""A Celery project with real workers, each a process group of its own."""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Self

from tests.integration.broker import environment
from tests.integration.celery.tasks import SETTINGS_VARIABLE, new_app
from tests.integration.output import Output

ROOT = Path(__file__).parents[3]
WAIT_S = 45


def lines(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []


class CeleryProcess:
    """A run of the `celery` command."""

    def __init__(self, settings: dict, *arguments: str) -> None:
        if "gevent" in arguments:  # it has to patch the standard library before anything is imported
            program = [Path(sys.executable).with_name("celery")]
        else:
            program = [sys.executable, "-m", "tests.integration.celery.command"]

        self.process = subprocess.Popen(
            [*program, "-A", "tests.integration.celery.tasks", *arguments],
            cwd=ROOT,
            env=environment({SETTINGS_VARIABLE: json.dumps(settings), "C_FORCE_ROOT": "1"}),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        self.output = Output(self.process.stdout)

    def ready(self) -> Self:
        self.output.wait_for(r" ready\.")
        return self

    def finish(self) -> str:
        """Wait for it to exit successfully, and return what it printed."""
        assert self.process.wait(WAIT_S) == 0, self.output.text
        return self.output.join()

    def stop(self) -> str:
        """A warm shutdown."""
        self.process.terminate()
        return self.finish()

    def kill(self) -> None:
        """kill -9, with the processes of its pool."""
        if self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.output.join()


class Project:
    """An app that uses `url` as its broker and its backend, and the processes that were started for it."""

    def __init__(self, url: str, **settings: object) -> None:
        self.settings = {"broker_url": url, "result_backend": url, **settings}
        self.app = new_app(self.settings)
        self._processes: list[CeleryProcess] = []

    def task(self, name: str):
        return self.app.tasks[name]

    def command(self, *arguments: str) -> CeleryProcess:
        self._processes.append(CeleryProcess(self.settings, *arguments))
        return self._processes[-1]

    def worker(self, name: str = "one", *flags: str, pool: str = "threads", mingle: bool = False) -> CeleryProcess:
        """Start a worker. Looking for neighbours takes a second, so it is off by default."""
        flags += () if mingle else ("--without-mingle",)
        return self.command("worker", "-n", f"{name}@test", "-l", "info", "-P", pool, "-c", "2", *flags)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        for process in self._processes:
            process.kill()
            if kind is not None:
                print(process.output.text)
        self.app.close()
