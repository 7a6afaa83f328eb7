"""A project that uses `@mq.task`. The variables choose its database and its broker."""

import json
import multiprocessing
import os

INSTALLED_APPS = ["logmq.django", "logmq.django.outbox", "library"]
SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "library.db"}
DATABASES = {"default": json.loads(os.environ["DATABASE"]) if "DATABASE" in os.environ else SQLITE}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
LOGMQ = {
    "APPLICATION": "library",
    "OUTBOX": os.environ.get("OUTBOX", "default") or None,
    "TASK_DEFAULTS": {"max_attempts": 1, "unique_headers": []},
    "MIDDLEWARE": ["library.middleware.Stamps"],
}

if os.environ.get("START_METHOD"):
    multiprocessing.set_start_method(os.environ["START_METHOD"])
