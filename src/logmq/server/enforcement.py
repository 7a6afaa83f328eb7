"""Superusers and access rules have no effect without logins, so the operator of such a broker has to choose."""

from logmq.config import Config
from logmq.errors import InvalidConfig

_CHOICE = (
    "but no client has to log in, so every client would have full access; choose one: --authentication required to"
    " enforce the rules, or --authentication off to ignore them"
)


def check_superusers(config: Config) -> None:
    """Check that no setting names superusers while logins were never chosen. Raises: InvalidConfig."""
    if config.authentication == "auto" and config.superusers:
        raise InvalidConfig(f"the setting superusers names those who may do everything, {_CHOICE}")


def check_rules(config: Config, *, has_rules: bool) -> None:
    """Check that no access rules are stored while logins were never chosen. Raises: InvalidConfig."""
    if config.authentication == "auto" and has_rules:
        raise InvalidConfig(f"there are access rules, {_CHOICE}")
