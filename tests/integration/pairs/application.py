"""An application in which each kind of task enqueues each other kind, with the given additions turned on.

    python -c "import application; application.main()" BROKER [django] [ADDITION...]

A first task passes an order on to a second one, which reports what it sees, and then fails.
"""
# ruff: noqa: E402 - gevent has to patch first

import sys

ADDRESS, *ADDITIONS = sys.argv[1:]
if "gevent" in ADDITIONS:
    from gevent import monkey

    monkey.patch_all()

import logging
from contextlib import ExitStack
from itertools import product

import celery
import pydantic
import sqlalchemy as sa
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from sqlalchemy.orm import Session
from tests.support.waiting import attempts

import logmq.celery
import logmq.testing
from logmq.opentelemetry import LogMQInstrumentor
from logmq.sqlalchemy import Outbox

stack = ExitStack()
mq = stack.enter_context(logmq.Client(ADDRESS))
if "testing" in ADDITIONS:
    broker = stack.enter_context(logmq.testing.Broker())
    stack.enter_context(broker.attach(mq))
    ADDRESS = broker.address
URL = f"logmq://{ADDRESS}"
PROCESSES = 1 if "processes" in ADDITIONS else None
reports = mq.topic("reports", dict)

ENQUEUE = {}
"""For each kind of task, the function that enqueues an order."""
OWN_KINDS = ["task", "outbox"]


def report(subject: str, order: dict, value: object) -> None:
    reports.send({"subject": subject, "route": order["route"], "value": value})


def handle(order: dict):
    if order["is_passed_on"]:
        report("trace", order, str(trace.get_current_span().get_span_context().trace_id))
        raise LookupError(order)
    _, second = order["route"]
    job = ENQUEUE[second]({**order, "is_passed_on": True})
    return job if second in OWN_KINDS else None


# -- the kinds of tasks ------------------------------------------------------------------------------------------------


class OrderModel(pydantic.BaseModel):
    route: list[str]
    is_passed_on: bool


Order = OrderModel if "pydantic" in ADDITIONS else dict
engine = sa.create_engine("sqlite:///sqlalchemy.db")
metadata = sa.MetaData()
outbox = Outbox(mq, engine, metadata)


@mq.task(max_attempts=1)
def own_task(order: Order):
    return handle(dict(order))


def enqueue_in_outbox(order: dict):
    with Session(engine) as session, session.begin():
        return outbox.enqueue(session, own_task, Order(**order))


# Django's environment has LogMQ only on its path, without the entry point that names the backend.
celery_app = celery.Celery(broker=URL, backend=f"logmq.celery.backend:Backend+{URL}")
ENQUEUE["task"] = lambda order: own_task.enqueue(Order(**order))
ENQUEUE["outbox"] = enqueue_in_outbox
ENQUEUE["celery"] = celery_app.task(handle).delay

DJANGO_BACKENDS = {"django": None, "django-outbox": "default"} if "django" in ADDITIONS else {}
if DJANGO_BACKENDS:
    import django.tasks
    from django.conf import settings
    from django.core.management import call_command

    settings.configure(
        INSTALLED_APPS=["logmq.django", "logmq.django.outbox"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "django.db"}},
        TASKS={
            name: {
                "BACKEND": "logmq.django.TaskBackend",
                "OPTIONS": {"URL": f"{URL}/{name}", "OUTBOX": database, "MAX_ATTEMPTS": 1},
            }
            for name, database in DJANGO_BACKENDS.items()
        },
    )
    django.setup()
    call_command("migrate", verbosity=0)

    @django.tasks.task(backend="django")
    def django_task(order):
        return handle(order)

    ENQUEUE |= {name: django_task.using(backend=name).enqueue for name in DJANGO_BACKENDS}


def result_of(kind: str, job) -> object:
    if kind in OWN_KINDS:
        return job.result(timeout=60)
    if kind == "celery":
        return job.get(timeout=60)
    job.refresh()
    return job.return_value


# -- the additions -----------------------------------------------------------------------------------------------------


class Tenants(logmq.Middleware):
    def enqueueing(self, calls):
        for call in calls:
            call.headers["tenant"] = "acme"

    def failed(self, call, error):
        report("tenant", dict(call.arguments["order"]), call.headers["tenant"])


def report_event(event, hint) -> None:
    """Sentry sends nothing, since this returns no event."""
    _, error, _ = hint.get("exc_info", (None, None, None))
    if type(error) is LookupError:
        report("event", error.args[0], "reported")


if "middleware" in ADDITIONS:
    mq.middleware = [Tenants()]
if "opentelemetry" in ADDITIONS:
    trace.set_tracer_provider(TracerProvider())
    LogMQInstrumentor().instrument()
if "sentry" in ADDITIONS:
    import sentry_sdk

    class Discarding(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            pass

    sentry_sdk.init(f"http://key@{ADDRESS}/1", transport=Discarding, before_send=report_event, traces_sample_rate=1)


# -- the check ---------------------------------------------------------------------------------------------------------


def reported(subject: str) -> list:
    values = [record.value for record in reports.read()]
    return sorted((tuple(one["route"]), one["value"]) for one in values if one["subject"] == subject)


def work() -> None:
    mq.work(timeout=0, processes=PROCESSES)
    for name in DJANGO_BACKENDS:
        call_command("logmq_worker", backend=name, timeout=0, processes=PROCESSES, verbosity=0)


def check() -> None:
    from celery.contrib.testing.worker import start_worker  # noqa: PLC0415 - Sentry has to patch Celery first

    routes = sorted(product(ENQUEUE, repeat=2))
    with trace.get_tracer("test").start_as_current_span("request") as span:
        jobs = {route: ENQUEUE[route[0]]({"route": list(route), "is_passed_on": False}) for route in routes}

    work()
    # Celery's worker has a phase of its own, so that no worker forks while a task runs on another thread.
    with start_worker(celery_app, perform_ping_check=False, shutdown_timeout=60):
        for _ in attempts(failure=lambda: reported("trace")):
            if sum(second == "celery" for (_, second), _ in reported("trace")) == len(ENQUEUE):
                break
    work()

    for (first, second), job in jobs.items():
        result = result_of(first, job)  # the uuid of the job that the task has returned
        assert mq.job(result).status().state == "failed" if second in OWN_KINDS else result is None, (first, second)
    traces = reported("trace")
    assert [route for route, _ in traces] == routes, traces
    # Celery has an instrumentor of its own.
    assert {id for route, id in traces if "celery" not in route} == {str(span.get_span_context().trace_id)}, traces
    if "middleware" in ADDITIONS:
        assert reported("tenant") == [(route, "acme") for route in routes if route[1] in OWN_KINDS], reported("tenant")
    if "sentry" in ADDITIONS:
        assert reported("event") == [(route, "reported") for route in routes], reported("event")


def main() -> None:
    logging.getLogger("logmq.outbox").addHandler(logging.FileHandler("outbox.log"))
    metadata.create_all(engine)
    mq.create_topic(reports.name)
    with stack:
        check()
