"""Superusers and access rules have no effect without logins, so the operator of such a broker has to choose."""

from logmq.config import Config
from logmq.errors import InvalidConfig
from logmq.storage.engine import RULE_KIND, Meta

_CHOICE = (
    "but no client has to log in, so every client would have full access; choose one: --authentication required to"
    " enforce the rules, or --authentication off to ignore them"
)


def check_superusers(config: Config) -> None:
    """Check that no setting names superusers while logins were never chosen. Raises: InvalidConfig."""
    if config.authentication == "auto" and config.superusers:
        raise InvalidConfig(f"the setting superusers names those who may do everything, {_CHOICE}")


async def check_rules(config: Config, meta: Meta) -> None:
    """Check that no access rules are stored while logins were never chosen. Raises: InvalidConfig, Unavailable."""
    if config.authentication == "auto" and await meta.entries(RULE_KIND):
        raise InvalidConfig(f"there are access rules, {_CHOICE}")
