"""Follow-ups: the messages that running jobs send. They may use a part of a full disk's reserve (decision 41)."""

from contextvars import ContextVar

FOLLOW_UP_TAG = 10_001
"""An empty field at the end of a Produce request that a running job waits for."""

is_in_job = ContextVar("logmq.is_in_job", default=False)
"""Whether the messages that are made in this context are follow-ups."""
