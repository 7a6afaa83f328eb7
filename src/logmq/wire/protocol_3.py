"""What the clients and brokers of protocol 3, which is LogMQ 0.14, need from today's broker.

Delete this module, and the code that uses it, when the protocol number becomes 5.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

NUMBER = 3

# -- features ----------------------------------------------------------------------------------------------------------
# Protocol 3 switches a feature off unless its name is announced. Its workers also read `Taken.keeps_bookmarks` and
# `Taken.counts_progress`, which are always true.

CLIENT_FEATURES = (
    "decoded_records", "job_results", "job_conditions", "max_per_key", "conditional_appends", "rate_per_key",
    "debounce",
)  # fmt: skip
"""For `GET /broker`."""
CLIENT_SOFTWARE = "logmq-python"
KAFKA_FEATURES = {f"logmq.{name}": (1, 1) for name in CLIENT_FEATURES}
"""For the ApiVersions response to `CLIENT_SOFTWARE`, each with its lowest and its current level."""
MEMBER_FEATURES = (
    "answers_suspicion", "archives_transactional_ids", "checks_conditions", "converts_topics", "counts_progress",
    "debounce", "detects_late_writes", "keeps_bookmarks", "keeps_records", "keeps_results", "knows_fnv1a",
    "knows_max_per_key", "knows_prefetch", "orders_events", "rate_per_key", "reaches_applicants", "reads_compacted",
)  # fmt: skip
"""For a broker's announcement in its cluster."""

# -- members -----------------------------------------------------------------------------------------------------------
# Only the brokers of protocol 3 make these calls.

FILTER_JOBS = "queues.search"
SELECT_JOBS = "queues.select"
CHECK_REGISTRY = "registry.supported"
CHECK_SCHEDULES = "schedules.supported"


def number_of_member(announcement: Mapping[str, Any]) -> int:
    """The protocol number in a member's announcement. Releases before 0.14 also announce 3, but count as 2."""
    number: int = announcement.get("format", NUMBER - 1)
    if number == NUMBER and "debounce" not in announcement:
        return NUMBER - 1
    return number
