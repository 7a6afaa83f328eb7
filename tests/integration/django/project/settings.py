"""A project whose cases set `TASKS` themselves. A worker's process gets its URL from the environment."""

import os

INSTALLED_APPS = ["logmq.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "data.db", "TEST": {"NAME": "test.db"}}}
TASKS = {"default": {"BACKEND": "logmq.django.TaskBackend", "OPTIONS": {"URL": os.environ.get("URL", "logmq://")}}}
DEBUG = "DEBUG" in os.environ
