"""Empty tasks with and without exclusive keys, and one that takes a moment and tells when it has started."""

import time

import logmq
from bench.tasks import work

mq = logmq.Client(work.address(), timeout=work.PATIENCE_S)


def tenant_of(call: logmq.TaskCall) -> int:
    return call.arguments["tenant"]


@mq.task(name="plain", queue="plain")
def plain(tenant: int, number: int) -> None:
    work.echo(number)


@mq.task(name="keyed", queue="keyed", exclusive=tenant_of, max_per_key=8)
def keyed(tenant: int, number: int) -> None:
    work.echo(number)


@mq.task(name="export", queue="exports", exclusive=tenant_of, max_per_key=4)
def export(tenant: int, number: int) -> float:
    started_s = time.time()
    time.sleep(0.05)
    return started_s
