"""LogMQ in a Django project: a client for `@mq.task`, and a backend for `django.tasks`.

docs/integrations/django.md is the manual.

The worker, its flags, schedules and reloading are those of api/task_queue/. Any worker looks after Django's
connections: see api/worker/databases/. Here is the rest of what is Django's:

client.py          `mq`, which the setting `LOGMQ` configures
management/        the command `logmq_worker`, for either
outbox/            the table for the option `OUTBOX`, for either

The backend, which needs Django 6.0 or newer:

backend.py         `TaskBackend`: enqueues tasks and looks up their results
options.py         its `OPTIONS`
declared.py        the periodic tasks and limits among them
lookup.py          finds a task by its name
messages.py        the JSON of a task and of its result
store.py           the topics that hold them
job_keys.py        the keys there that link a task to its job without its uuid
worker.py          plans its worker
attempt.py         stores the result of an attempt, and sends Django's signals
environment.py     logging and the project's set-up in the worker
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from logmq.django.backend import TaskBackend
    from logmq.django.client import mq as mq

__all__ = ["TaskBackend"]

_MODULES = {"TaskBackend": "backend", "mq": "client"}


def __getattr__(name: str) -> object:
    """Import each name on first use, so that this package can be imported without Django."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
