"""The tasks of these tests. `new_app` serves both the test and its workers, which get their settings from a variable.

Tasks note in files that they have run, and wait for files, so that tests need not guess how long anything takes.
"""

import ctypes
import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, shared_task
from celery.canvas import Signature
from celery.exceptions import Reject
from kombu import Exchange, Queue, serialization
from kombu.common import Broadcast

from logmq.celery.chords import Chord

SETTINGS_VARIABLE = "CELERY_TEST_SETTINGS"
ODD_QUEUE = "e-mail / prio:höch {1}"

serialization.register(
    "reversed", lambda body: json.dumps(body)[::-1], lambda text: json.loads(text[::-1]), "application/x-reversed"
)


def new_app(settings: dict) -> Celery:
    app = Celery("tests", set_as_current=False)
    app.conf.update(settings)
    if settings.get("with_exchanges"):
        news = Exchange("news", type="topic")
        app.conf.task_queues = [
            Queue("celery"),
            Queue(ODD_QUEUE),
            Queue("sport", news, routing_key="sport.#"),
            Queue("shared", auto_delete=True, durable=False),
            Broadcast("everyone"),
        ]
    return app


def note(path: str, line: object) -> None:
    with Path(path).open("a") as file:
        file.write(f"{line}\n")


@shared_task(name="add")
def add(x, y):
    return x + y


@shared_task(name="total")
def total(numbers, path=None):
    if path:
        note(path, "total")
    return sum(numbers)


@shared_task(name="echo")
def echo(value):
    return value


@shared_task(name="fail")
def fail():
    raise KeyError("on purpose")


def _broken_hook(*_):
    raise LookupError("in the hook")


@shared_task(name="fail_in_hook", on_failure=_broken_hook)
def fail_in_hook():
    raise KeyError("on purpose")


@shared_task(name="nap")
def nap(seconds):
    time.sleep(seconds)


@shared_task(name="large")
def large(size):
    return "x" * size


@shared_task(name="fail_at_length", autoretry_for=[ValueError], max_retries=1, default_retry_delay=0)
def fail_at_length():
    raise ValueError(f"start {os.urandom(600_000).hex()} end", 7)


@shared_task(name="record", bind=True)
def record(self, path, line=None):
    note(path, self.request.hostname if line is None else line)
    return self.request.delivery_info


@shared_task(name="hold", bind=True)
def hold(self, path, line="started", report=True):
    """Runs until the file `<path>.go` exists."""
    note(path, line)
    if report:
        self.update_state(state="HOLDING")
    while not Path(f"{path}.go").exists():
        time.sleep(0.02)
    return self.request.delivery_info["redelivered"]


@shared_task(name="flaky", bind=True)
def flaky(self, password=None):
    if self.request.retries < 2:
        raise self.retry(countdown=0.05)
    return self.request.retries


@shared_task(name="keep_failing", bind=True, max_retries=None)
def keep_failing(self):
    try:
        return {}["on purpose"]
    except KeyError:
        raise self.retry(countdown=0.1)  # noqa: B904 - Celery is not told of the error


@shared_task(name="refuse", bind=True, acks_late=True)
def refuse(self, path, times):
    """Has itself put back so many times, and then rejects itself."""
    note(path, "refused")
    raise Reject("not now", requeue=len(Path(path).read_text().split()) <= times)


@shared_task(name="fail_for_good", acks_late=True, acks_on_failure_or_timeout=False, acks_on_failure=False)
def fail_for_good():
    raise ValueError("no such customer")


@shared_task(name="crash", acks_late=True, reject_on_worker_lost=True)
def crash(path):
    """Kills its process the first time."""
    if not Path(path).exists():
        note(path, "crashed")
        os.kill(os.getpid(), signal.SIGKILL)
    return "survived"


@shared_task(name="die_in_chord", bind=True)
def die_in_chord(self, path, step, whole_worker=False):
    """The first time, kills its process after storing its result, just before a step of finishing its chord."""

    def die(*_, **__):
        os.kill(0 if whole_worker else os.getpid(), signal.SIGKILL)

    if not Path(path).exists():
        note(path, step)
        owner = {"finish_part": Chord, "delay": Signature, "close": Chord}[step]
        setattr(owner, step, die)
    return 1


@shared_task(name="hold_pid")
def hold_pid(path):
    note(path, os.getpid())
    signal.pause()


@shared_task(name="hold_gil")
def hold_gil(path, seconds):
    note(path, "started")
    ctypes.PyDLL(None).sleep(seconds)


@shared_task(name="grow", bind=True)
def grow(self, number):
    self.add_to_chord(add.s(number, 100))
    return number


app = new_app(json.loads(os.environ.get(SETTINGS_VARIABLE, "{}")))
