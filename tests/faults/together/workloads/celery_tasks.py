"""A Celery worker in a process of its own, and a caller that waits for results. LogMQ is their broker and backend."""

import itertools
import time
from contextlib import suppress

from celery.exceptions import TimeoutError as ResultTimeout
from tests.faults.together.deployment import PASSWORD, PATIENCE_S, USER
from tests.faults.together.stage import Stage, Steps, Workload
from tests.integration.celery.project import Project

from logmq.results.namespace import Namespace, Url


class CeleryTasks(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        url, options = f"logmq://{USER}:{PASSWORD}@{','.join(stage.addresses)}", {"timeout": PATIENCE_S, "lock_time": 2}
        project = Project(
            url, task_acks_late=True, broker_transport_options=options, result_backend_transport_options=options
        )
        stage.stack.callback(Namespace.of(Url.parse(url), options).log.close)  # else it lives as long as the process
        self._project = stage.stack.enter_context(project)
        self._worker = project.worker()
        stage.run("Celery caller", self._call(), is_writer=True)

    def judge(self) -> list[str]:
        self._worker.stop()
        return []

    def _call(self) -> Steps:
        """Every task has to return its result, unless a restore may have lost the task."""
        add = self._project.task("add")
        for number in itertools.count():
            asked_s = time.monotonic()
            result = add.apply_async((number, 1), countdown=None if number % 4 else 0.1)
            sent_s = time.monotonic()
            while not self.stage.may_be_lost(asked_s, sent_s):
                with suppress(ResultTimeout):
                    assert result.get(timeout=1) == number + 1
                    yield True
                    break
                assert not self.stage.is_over.is_set()
