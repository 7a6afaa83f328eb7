"""The states of a job. They are apart from jobs.py so that the command line can name them without loading records."""

from __future__ import annotations

from enum import StrEnum


class JobState(StrEnum):
    """The states of an unfinished job."""

    READY = "ready"
    """It waits for a worker, or for an earlier job with the same key."""
    DELAYED = "delayed"
    """It waits for its due time or its next attempt."""
    RUNNING = "running"
    DEAD = "dead"
