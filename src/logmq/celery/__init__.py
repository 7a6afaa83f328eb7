"""Celery on LogMQ: a kombu transport and a result backend, built on `logmq.Client`.

docs/integrations/celery.md is the manual.

    app = Celery("tasks", broker="logmq://127.0.0.1:8080", backend="logmq://127.0.0.1:8080")

Importing this package teaches kombu the two URL schemes. An entry point does that as soon as Celery is loaded, so this
module must stay light. docs/adr/0017-celery.md has the reasons for the design.

    transport.py, channel.py   kombu's interface
    durable.py                 queues of tasks; consuming.py takes their jobs, and expiry.py deletes unused ones
    temporary.py               queues that belong to one process: control commands, replies, events and broadcasts
    publishing.py              routes messages to topics; bindings.py is the table that it uses
    redis_options.py           follows the options that an application has set for Redis, or warns of them
    alternatives.py            lets kombu switch between URLs that have options
    urgency.py                 which of a worker's queues is next, with Redis's conventions
    revocations.py             remembers revoked tasks
    worker.py                  hooks in Celery's worker; starting.py makes a task wait for its acknowledgement
    reporting.py               tells the broker how tasks have run, for their records and counts
    sending.py                 a hook in Celery's sender, for `retry=False` and against duplicates
    descriptions.py            whether a task's `argsrepr` and `kwargsrepr` hide a secret
    time_limits.py             when a silent worker counts as frozen
    celery_state.py            what the other modules need to know of Celery, which may not be installed
    messages.py                kombu's messages as records
    backend.py                 results; chords.py counts the parts of chords
    read_ahead.py              fetches the results of the next tasks together with an awaited one
    oversized.py               shortens exceptions that are too large to store
    following.py               a thread that reads a topic through outages
    errors.py                  LogMQ's errors as kombu's
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES.update(dict.fromkeys(["logmq", "logmqs"], "logmq.celery.transport:Transport"))

KOMBU_PLUGIN = (None, None, "application/x-logmq")
"""kombu has entry points only for serializers. This one has no encoder and no decoder, so it is never used."""
