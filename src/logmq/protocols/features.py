"""The features that this broker announces to its clients. `wire/features.py` describes them."""

from __future__ import annotations

from logmq.storage.engine import Membership
from logmq.storage.member_features import NEEDED_OF_MEMBERS
from logmq.wire.features import Feature


def features_of(membership: Membership) -> tuple[Feature, ...]:
    """The features that all running brokers have."""
    announced = membership.features
    return tuple(feature for feature, needed in NEEDED_OF_MEMBERS.items() if needed is None or needed in announced)
