"""The `celery` command, as a module that `tests/quick_processes.py` can fork after these imports."""

import sys
from importlib import import_module

from celery.__main__ import main

_LOADED_BY_WORKERS = (
    "celery.bin.celery",
    "celery.app.amqp",
    "celery.app.control",
    "celery.apps.worker",
    "celery.backends.base",
    "celery.concurrency.prefork",
    "celery.concurrency.thread",
    "celery.worker.components",
    "celery.worker.consumer",
    "celery.worker.strategy",
    "kombu.transport.virtual",
)
"""LogMQ's transport and backend are not among them. Celery has to find those by itself, as in a real worker."""

for name in _LOADED_BY_WORKERS:
    import_module(name)

if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)  # tests read the output while the command runs
    main()
