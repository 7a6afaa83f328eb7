"""The first send of a process costs mostly imports, so a sender must not load what only other programs need."""

import sys

import pytest
from tests.integration.broker import BrokerProcess, run

CELERY = """
import sys
from celery import Celery

app = Celery(broker=sys.argv[1], backend=sys.argv[1])
{prepare}
before = set(sys.modules)
app.send_task("add", (1, 2))
print(*sys.modules.keys() - before)
"""
ENQUEUE = """
import sys
import logmq

@logmq.Client(sys.argv[1]).task
def add(x: int, y: int) -> None: ...

add.enqueue(1, 2)
print(*sys.modules)
"""
OF_OTHERS = ("logmq.api.jobs.worker", "logmq.api.jobs.handles", "logmq.client.replies", "logmq.broker", "logmq.server")
OF_TASKS = ("logmq.api.task_queue", "logmq.api.job_reports", "logmq.api.jobs.attempt", "logmq.celery.consuming")

pytestmark = pytest.mark.slow


def loaded_by(program: str, url: str) -> list[str]:
    """The modules of LogMQ that a program prints when it runs for the second time, and finds its queue."""
    for _ in range(2):
        code, output = run([sys.executable, "-c", program, url])
        assert code == 0, output
    return sorted(name for name in output.split() if name.startswith("logmq."))


def test_a_celery_sender_loads_nothing_of_workers_tasks_or_the_text_protocol(url: str) -> None:
    loaded = loaded_by(CELERY.format(prepare=""), url)
    assert "logmq.celery.transport" in loaded
    assert [name for name in loaded if name.startswith(OF_OTHERS + OF_TASKS)] == []


@pytest.mark.parametrize("prepare", ["app.backend", "import logmq.celery.transport"])
def test_a_parent_can_load_all_that_its_children_need(url: str, prepare: str) -> None:
    program = CELERY.format(prepare=prepare)
    if "transport" in prepare:
        program = program.replace(", backend=sys.argv[1]", "")
    assert loaded_by(program, url) == []


def test_an_enqueue_loads_nothing_of_workers_or_the_text_protocol(broker: BrokerProcess) -> None:
    loaded = loaded_by(ENQUEUE, f"127.0.0.1:{broker.port}")
    assert "logmq.api.task_queue.task" in loaded
    assert [name for name in loaded if name.startswith(OF_OTHERS)] == []
