"""Prints the processor time, in milliseconds, of this process's first send. Arguments: a function below, and a URL.

Everything is imported late, since the imports are most of what is measured.
"""

# ruff: noqa: PLC0415
import sys
import time


def show_cost(send) -> None:
    began_s = time.process_time()
    send()
    print((time.process_time() - began_s) * 1000, flush=True)


def celery_send(url: str):
    from celery import Celery

    app = Celery("bench", broker=url, backend=url)
    app.finalize()
    return lambda: app.send_task("add", (1, 2))


def celery(url: str) -> None:
    show_cost(celery_send(url))


def forked(url: str) -> None:
    send = celery_send(url)
    send()

    from multiprocessing import get_context

    child = get_context("fork").Process(target=show_cost, args=[send])
    child.start()
    child.join()


def add(x: int, y: int) -> int:
    return x + y


def script(url: str) -> None:
    def with_logmq() -> None:
        import logmq

        logmq.Client(url).task(add).enqueue(1, 2)

    def with_redis() -> None:
        import redis

        redis.Redis.from_url(url).lpush("tasks", b"[1, 2]")

    show_cost(with_logmq if url.startswith("logmq") else with_redis)


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2])
