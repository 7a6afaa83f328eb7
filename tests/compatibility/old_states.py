"""A program for the last release. It prints the states and the counts that its client and its commands report."""

import json
import logging
import subprocess
import sys

import logmq

logging.disable()
mq = logmq.Client()
GROUP, TOPIC = "tasks", "tasks.queue.default"


@mq.task(name="divide", max_attempts=1)
def divide(number: int) -> int:
    return 10**30 // number


@mq.task(name="forget", keep_result=False)
def forget() -> None:
    pass


def command(*words):
    done = subprocess.run([sys.executable, "-m", "logmq", *words], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout


def document(*words):
    return json.loads(command(*words, "--format=json")[1])


queue = mq.queue(GROUP, TOPIC)
jobs = [divide.using(dedup_id="once").enqueue(1), divide.using(dedup_id="once").enqueue(1), forget.enqueue()]
jobs += [divide.enqueue(0)]
mq.work(timeout=0)
jobs += [divide.enqueue(1), divide.using(delay=3600).enqueue(1)]
jobs[-2].cancel()
jobs += [divide.using(after=jobs[-1]).enqueue(1), divide.enqueue(1)]
running = next(iter(mq.topic(TOPIC).jobs(GROUP, timeout=0, prefetch=0)))
jobs[-1].cancel()

print("tasks:", *[job.status().state for job in jobs])
print("queue:", *[queue.job(job.uuid).state for job in jobs])
print("result:", divide.job(jobs[0].uuid).result(10), queue.wait(jobs[3].uuid, 10).state)
print("counts:", queue.info().delayed, mq.queues()[0].dead, mq.lag(GROUP, TOPIC))
print("lists:", *[len(queue.list_jobs(state)) for state in ("delayed", "running", "dead")])
print("searches:", *[[job.state for job in mq.search_jobs(state=state)] for state in ("done", "finished", "dead")])

for state in ("delayed", "waiting", "dead"):
    print(f"{state}:", *[job["state"] for job in document("group", "jobs", GROUP, "default", f"--state={state}")])
print("table:", *command("group", "list")[1].split())
print("lag:", document("group", "list")[0]["lag"])
print("counters:", document("group", "describe", GROUP)["queues"][0]["counters"]["dead"])
print("partition:", document("topic", "describe", TOPIC)["partitions"][0]["high_watermark"])
print("seek:", command("group", "seek", "readers", TOPIC, "latest")[0], mq.lag("readers", TOPIC))
print("parent:", *command("task", "job", jobs[6].uuid)[1].split()[-3:])
print("exit codes:", *[command("task", "wait", job.uuid, "--timeout=10s")[0] for job in jobs[2:5]])

running.done()
print("changes:", queue.cancel_all(), mq.cancel_jobs("forget", "dead"), queue.retry_all("dead"))
