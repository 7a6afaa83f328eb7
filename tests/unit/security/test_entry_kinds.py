"""Users, rules and the like are copied with a store, whoever copies it."""

from logmq.broker import applied_codecs, outboxes, queue_registry
from logmq.broker.groups import settings
from logmq.broker.registry import coordinator
from logmq.security import quotas, security, tokens, users
from logmq.storage.engine import ENTRY_KINDS, RULE_KIND


def test_migration_knows_every_kind_of_entry() -> None:
    """The table of kinds has those that are kept, and no others."""
    kept = {
        applied_codecs.KIND,
        outboxes.KIND,
        queue_registry.KIND,
        coordinator.ENTRY_KIND,
        settings.KIND,
        users.KIND,
        tokens.KIND,
        RULE_KIND,
        quotas._KIND,
        security._SECRETS,
    }
    assert kept == set(ENTRY_KINDS)
