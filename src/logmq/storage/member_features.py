"""What the brokers of a cluster announce to each other, so that a rolling upgrade uses only what all of them know."""

from __future__ import annotations

from enum import StrEnum, auto
from typing import TypeAlias

from logmq.wire.features import Feature


class MemberFeature(StrEnum):
    """The features that only brokers ask about. Their names, in lower case, are stored and must not change."""

    READS_COMPACTED = auto()
    """The offsets of records in compacted logs. Other brokers count them as if none was missing."""
    CONVERTS_TOPICS = auto()
    """Converting a topic to another format."""
    ANSWERS_SUSPICION = auto()
    """Replying when it is suspected of having crashed."""
    KEEPS_RESULTS = auto()
    """The results of jobs, their progress, and cancelling running ones. Other brokers drop the results."""
    KEEPS_RECORDS = auto()
    """The records of jobs, and finding jobs by their uuids."""
    KNOWS_MAX_PER_KEY = auto()
    """Several jobs that share an exclusive key. Other brokers run them one at a time."""
    CHECKS_CONDITIONS = auto()
    """Conditional appends. Other brokers ignore If-Match."""
    ORDERS_EVENTS = auto()
    """Key layouts and `queue.never.skip`. Other brokers ignore both."""
    KNOWS_PREFETCH = auto()
    """The locks of prefetched jobs. Other brokers take them for ordinary ones."""
    REACHES_APPLICANTS = auto()
    """Saying whether it reaches a broker that wants to join. Without it, everybody is admitted."""
    KEEPS_BOOKMARKS = auto()
    """The bookmarks of jobs, and that a job was interrupted. Other brokers drop both."""
    COUNTS_PROGRESS = auto()
    """That the attempts of a resumable job count from its last progress. Other brokers count them all."""
    ARCHIVES_TRANSACTIONAL_IDS = auto()
    """The archive of idle transactional ids. Other brokers forget those."""
    DETECTS_LATE_WRITES = auto()
    """Tags and cursors that say what was seen of a key in other partitions. Other brokers refuse them."""
    KNOWS_FNV1A = auto()
    """`key.hash=fnv1a`. Other brokers cannot read a topic that has it."""


AnnouncedFeature: TypeAlias = MemberFeature | Feature

_OLDER_NAMES: dict[Feature, MemberFeature | None] = {
    Feature.DECODED_RECORDS: None,  # the broker that is asked does the decoding
    Feature.JOB_RESULTS: MemberFeature.KEEPS_RESULTS,
    Feature.JOB_CONDITIONS: MemberFeature.KEEPS_RECORDS,  # both came in the same release
    Feature.MAX_PER_KEY: MemberFeature.KNOWS_MAX_PER_KEY,
    Feature.CONDITIONAL_APPENDS: MemberFeature.CHECKS_CONDITIONS,
}
"""Brokers announce a feature for clients to each other under its own name, except for these."""

NEEDED_OF_MEMBERS: dict[Feature, AnnouncedFeature | None] = {one: _OLDER_NAMES.get(one, one) for one in Feature}
"""What all brokers of a cluster must announce before clients may use a feature."""

ALL_FEATURES: frozenset[AnnouncedFeature] = frozenset([*MemberFeature, *filter(None, NEEDED_OF_MEMBERS.values())])
