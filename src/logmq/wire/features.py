"""The features that a broker announces, so that a client need not try them out.

A broker gives the same answer in two places: in `GET /broker`, and among the finalized features (KIP-584) of its
ApiVersions response to the Python API, where the names begin with `logmq.`. The answer is never empty, which tells it
from that of a broker up to 0.2.1. In a cluster, a feature counts only while all running brokers have it.

Something needs a feature here if a client has to know before it acts, such as a header that an older broker would
ignore. A new request or field needs none if an older broker refuses it, since the refusal says the same at no cost.
A member of `Feature` is all that it takes: brokers then announce the name to each other and to their clients.
"""

from __future__ import annotations

from enum import StrEnum

CLIENT_SOFTWARE = "logmq-python"
"""The client that gets these features in ApiVersions."""
KAFKA_PREFIX = "logmq."


class Feature(StrEnum):
    """Clients ignore the names that they do not know. Clusters store the names, which must not change."""

    DECODED_RECORDS = "decoded_records"
    """Reads over HTTP can decode keys and values."""
    JOB_RESULTS = "job_results"
    """Jobs have results and progress, and can be snoozed, or cancelled while they run."""
    JOB_CONDITIONS = "job_conditions"
    """Queues follow the headers for `after`, `unique`, `exclusive` and `expires`."""
    MAX_PER_KEY = "max_per_key"
    """Queues follow the header that lets several jobs share an exclusive key."""
    CONDITIONAL_APPENDS = "conditional_appends"
    """Appends can have a condition, also in the headers If-Match and If-None-Match."""
    RATE_PER_KEY = "rate_per_key"
    """Queues follow the header that limits how many jobs with an exclusive key start each second."""
    DEBOUNCE = "debounce"
    """Queues follow the headers by which a later call puts off a unique job."""
