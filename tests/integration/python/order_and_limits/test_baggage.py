"""Unique calls whose tenant travels in OpenTelemetry's baggage, with the real instrumentor."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from opentelemetry import baggage, context
from opentelemetry.sdk.trace import TracerProvider

import logmq
from logmq.opentelemetry import LogMQInstrumentor


@pytest.fixture
def broker() -> Iterator[logmq.Broker]:
    with logmq.Broker() as broker:
        yield broker


@pytest.fixture(autouse=True)
def instrumented() -> Iterator[None]:
    instrumentor = LogMQInstrumentor()
    instrumentor.instrument(tracer_provider=TracerProvider(shutdown_on_exit=False))
    yield
    instrumentor.uninstrument()


@contextmanager
def carrying(**entries: str) -> Iterator[None]:
    current = context.get_current()
    for name, value in entries.items():
        current = baggage.set_baggage(name, value, current)
    token = context.attach(current)
    try:
        yield
    finally:
        context.detach(token)


class Reports:
    """A unique task that returns its tenant."""

    def __init__(self, broker: logmq.Broker, **options) -> None:
        self.run_count = 0
        self._broker = broker

        @broker.task(name="report", unique=True, **options)
        def report() -> str | None:
            self.run_count += 1
            return baggage.get_baggage("tenant")

        self.task = report

    def results_of(self, jobs: list) -> list[str | None]:
        self._broker.work(timeout=0)
        return [job.result(10) for job in jobs]


def test_an_entry_of_the_current_baggage_keeps_calls_apart(broker):
    reports = Reports(broker, unique_headers=["baggage:tenant"])
    tenants = ["a & b", "initech", "a & b"]
    jobs = []
    for number, tenant in enumerate(tenants):
        with carrying(tenant=tenant, session=str(number)):
            jobs.append(reports.task.enqueue())
    jobs.append(reports.task.enqueue())
    assert reports.results_of(jobs) == [*tenants, None]
    assert reports.run_count == 3


@pytest.mark.parametrize("name", ["baggage", "baggage:tenant"])
def test_a_worker_finds_the_tenant_of_a_remote_call(broker, name):
    reports = Reports(broker, unique_headers=[name])
    jobs = []
    for tenant in ("a & b", "initech"):
        with carrying(tenant=tenant):
            jobs.append(reports.task.using(delay=3600).enqueue())
            broker.remote_task("report").enqueue()  # which is due first, and so takes the other call's place
    assert reports.results_of(jobs) == ["a & b", "initech"]


@pytest.mark.parametrize("name", ["baggage", "baggage:tenant"])
def test_the_context_and_the_header_give_the_same_key(broker, name):
    reports = Reports(broker, unique_headers=[name])
    with carrying(tenant="a,b"):
        jobs = [reports.task.enqueue(), reports.task.using(headers={"baggage": "tenant=initech"}).enqueue()]
    jobs.append(reports.task.using(headers={"baggage": "tenant=a%2Cb"}).enqueue())
    assert reports.results_of(jobs) == ["a,b", "initech", "a,b"]
    assert reports.run_count == 2


def test_baggage_that_the_program_sets_is_refused_until_the_task_says_whether_it_counts(broker):
    with pytest.raises(ValueError, match="the headers baggage keep calls apart"):
        Reports(broker).task.using(headers={"baggage": "tenant=acme"}).enqueue()


def test_the_baggage_of_a_web_client_neither_refuses_nor_separates_calls(broker):
    reports = Reports(broker)
    jobs = []
    for session in ("1", "2"):
        with carrying(session=session):
            jobs.append(reports.task.enqueue())
    assert reports.results_of(jobs) == [None, None]
    assert reports.run_count == 1
