"""In a `TestCase`, a task's `on_commit` callbacks run after the task. They still need the task's context variables."""

from contextvars import ContextVar
from typing import Any

job_variables: ContextVar[dict[ContextVar[Any], object]] = ContextVar("logmq job variables")
"""If this is set, a task notes here the variables that make it the current task."""
