"""Lists the jobs of a task queue that are finished but have no record, and sends chosen ones again.

Before version 0.2.1, a broker could skip jobs in this way; see docs/reference/older-releases.md.
A job also has no record if it was purged, or has ended on a broker before 0.2.0, or if its record has expired. So check
each job before you send it again.

    python skipped_jobs.py tasks.queue.default
    python skipped_jobs.py tasks.queue.default --send 0-17 0-18

It connects to the broker in LOGMQ_SERVER.
"""

import argparse

import logmq


def is_skipped(queue: logmq.Queue[bytes], job: logmq.JobInfo[bytes]) -> bool:
    """Whether a job is finished without a record, and no copy with its uuid has been sent."""
    if job.state != "finished" or job.ended is not None or job.outcome is not None:
        return False
    try:
        return job.uuid is None or queue.job(job.uuid).id == job.id
    except logmq.UnknownJob:
        return True


def list_jobs(mq: logmq.Client, group: str, topic: str) -> None:
    """Print the id, the time of enqueueing, the task and the uuid of each finished job without a record."""
    queue = mq.queue(group, topic)
    for message in mq.topic(topic).read():
        job = queue.job(f"{message.partition}-{message.offset}")
        if is_skipped(queue, job):
            print(job.id, message.timestamp, job.task, job.uuid)


def send_again(mq: logmq.Client, group: str, topic: str, id: str) -> None:
    """Send a copy of a job's message. It keeps its uuid and its options, but is not skipped as a duplicate."""
    queue = mq.queue(group, topic)
    job = queue.job(id)
    if (message := job.message) is None or not is_skipped(queue, job):
        print(f"left out {id}: it was not skipped, has been sent again already, or has been deleted")
        return
    headers = [(name, value) for name, value in message.raw_headers if name != "logmq-job-dedup-id"]
    receipt = mq.topic(topic).send(message.value, key=message.raw_key, headers=headers, partition=message.partition)
    print(f"sent {id} again as {receipt.id}")


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("topic")
    parser.add_argument("--group", default="tasks")
    parser.add_argument("--send", nargs="+", default=[], metavar="ID")
    arguments = parser.parse_args()

    with logmq.Client() as mq:
        if not arguments.send:
            list_jobs(mq, arguments.group, arguments.topic)
        for id in arguments.send:
            send_again(mq, arguments.group, arguments.topic, id)


if __name__ == "__main__":
    try:
        main()
    except logmq.LogMQError as error:
        raise SystemExit(f"Error: {error}") from None
