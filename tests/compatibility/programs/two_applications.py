"""Two applications have their own queues, and a periodic task of the same name. Each starts while the other is down."""

import os

import logmq

QUEUES = ["shop", "blog"]


def cleanup() -> None: ...


for queue in QUEUES:
    with logmq.Client(os.environ["LOGMQ_SERVER"]) as mq:
        mq.task(cleanup, name="app.cleanup", queue=queue, cron="0 3 * * *")
        mq.work(timeout=0)

with logmq.Client(os.environ["LOGMQ_SERVER"]) as mq:
    for queue in QUEUES:
        schedules = mq.topic(f"tasks.queue.{queue}").schedules()
        print(queue, [(schedule.name, schedule.cron) for schedule in schedules])
