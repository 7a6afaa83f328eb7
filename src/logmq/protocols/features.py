"""The features that this broker announces to its clients. `wire/features.py` describes them."""

from __future__ import annotations

from logmq.storage.engine import Membership
from logmq.storage.member_features import MemberFeature
from logmq.wire.features import Feature


def features_of(membership: Membership) -> tuple[Feature, ...]:
    """The features that all running brokers have."""
    is_present = {
        Feature.DECODED_RECORDS: True,  # the broker that is asked does the decoding
        Feature.JOB_RESULTS: MemberFeature.KEEPS_RESULTS in membership.features,
        Feature.JOB_CONDITIONS: MemberFeature.KEEPS_RECORDS in membership.features,  # both came in the same release
        Feature.MAX_PER_KEY: MemberFeature.KNOWS_MAX_PER_KEY in membership.features,
        Feature.CONDITIONAL_APPENDS: MemberFeature.CHECKS_CONDITIONS in membership.features,
    }
    return tuple(feature for feature in Feature if is_present[feature])
