"""A factory that defines its task a second time, around another function."""

import os

import logmq

mq = logmq.Client(os.environ["LOGMQ_SERVER"])


def by_mail(user):
    return f"mail to {user}"


def by_text(user):
    return f"text to {user}"


def make(send):
    def notify(user: str) -> str:
        return send(user)

    return notify


def create_task(send):
    return mq.task(make(send), name="notify")


with mq:
    for send in (by_mail, by_text):
        job = create_task(send).enqueue("Ada")
        mq.work(timeout=0)
        print(job.result(timeout=60))
