"""The topics that workers write to in order to start and to end tasks. They may use a full disk's reserve.

Each is named `<namespace>.<kind>` (results/namespace.py), but a user's topic can have such a name too. So workers store
`purpose=outcomes` in its settings. Those that cannot are known by the settings that they give a new topic.
"""

from collections.abc import Mapping
from typing import NamedTuple

PURPOSE = "purpose"
OUTCOMES = "outcomes"


class SetUp(NamedTuple):
    """The topic's own `cleanup.policy`, and the name of another setting for which it has a value of its own."""

    cleanup_policy: str | None
    setting: str | None

    def matches(self, own: Mapping[str, object]) -> bool:
        """Whether a topic with these settings of its own was set up in this way."""
        return own.get("cleanup.policy") == self.cleanup_policy and (self.setting is None or self.setting in own)


_RESULTS = SetUp("compact,delete", "retention.ms")
_TABLE = SetUp("compact", "segment.bytes")
_LOG = SetUp(None, "retention.ms")

OUTCOME_KINDS = {
    "bindings": [_TABLE],
    "chord-parts": [_LOG],
    "chords": [_RESULTS],
    "declared": [_RESULTS, SetUp("compact", None)],
    "deferred": [_RESULTS],
    "exchange": [_LOG],
    "exchange.celery.pidbox": [_LOG],
    "exchange.reply.celery.pidbox": [_LOG],
    "leases": [_TABLE],
    "results": [_RESULTS],
    "revoked": [_RESULTS],
}
"""Each kind, with the ways in which workers set it up."""
