"""The Python API: `logmq.Client`, `logmq.AsyncClient`, and the same calls of `logmq.Broker`.

All three are thin layers over one asyncio implementation, `ClientSession`. `AsyncClient` runs it on the program's event
loop; `Client` and `Broker` run it on a thread. docs/adr/0012-one-python-api.md has the reasons.

Three packages deal with background jobs, each on top of the next:

    task_queue/        what a job means: `@mq.task`, its arguments, its options and its result
    worker/            how jobs are run: a handler on threads, in asyncio tasks or in processes
    jobs/              how jobs are got: taking them from a queue, their locks and their outcomes

Each of the following groups imports only from those below it, even for annotations.

    client.py          `logmq.Client`, the client that most programs should use
    async_client.py    `logmq.AsyncClient`, its twin for asyncio
    log.py             the calls that `Client` and `Broker` share

    task_queue/        tasks, which know a client only by protocols

    outbox/            the relay of a transactional outbox

    repeating.py       lets Celery repeat a send without storing the message twice

    topic.py           `logmq.Topic`, with its buffers, subscriptions and transactions
    async_topic.py     the same for asyncio

    tables/            live tables of compacted topics

    worker/            the worker, which needs only a session or its thread

    jobs/              `Job` and `Queue`, and the workers of a session
    session/           what a client has open, and the thread of the blocking classes
    hooks.py           where tracing observes sends and reads

    admin/             topics, groups, queues and key lookup, over HTTP

    sending/           batches, buffers and transactions
    reading/           fetching, with and without a consumer group

    job_reports.py     what the calls about queues return
    failure_reports.py the same for groups of failed jobs
    outbox_info.py     the same for outboxes
    arguments/         checks and converts values, positions and settings
    kafka/             connections and requests in Kafka's protocol

    record.py          what the other calls return; buffer.py has a part of `SendError`
    refusals.py        the errors that no retry of a job can cure
    waiting.py         waiting for changes

This package imports nothing of the broker; what both sides agree on is in `logmq.wire`. The package `logmq.client` is
something else: the low-level client of the text protocol and HTTP, which has no retries or consumer groups.
"""
