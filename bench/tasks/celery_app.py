"""Celery on Redis."""

from contextlib import nullcontext

from celery import Celery

from bench.tasks import work

app = Celery("bench", broker=f"redis://{work.address()}", backend=f"redis://{work.address()}")
echo = app.task(name="echo")(work.echo)
connected = nullcontext


async def enqueue(numbers: range) -> None:
    for number in numbers:
        echo.delay(number)


async def call(number: int) -> int:
    return echo.delay(number).get(work.PATIENCE_S)
