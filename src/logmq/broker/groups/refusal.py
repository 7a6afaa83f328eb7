"""The reasons why a group refuses a request. Each protocol has a table that maps them to its own codes."""

from enum import Enum, auto


class GroupRefusal(Enum):
    """A reason that tells a member what to do next."""

    MEMBER_ID_REQUIRED = auto()
    """Join again with the member id that is in the answer (KIP-394)."""
    UNKNOWN_MEMBER = auto()
    """The group does not know this member, perhaps no longer: join again as a new member."""
    ILLEGAL_GENERATION = auto()
    """The request is for a different generation than the group's: join again."""
    REBALANCE_IN_PROGRESS = auto()
    """The group is gathering its members: join again."""
    FENCED_INSTANCE = auto()
    """Another process has joined under the same instance id (KIP-345): stop."""
    INCONSISTENT_PROTOCOL = auto()
    """The member has no protocol in common with all the others."""
    INVALID_SESSION_TIMEOUT = auto()
    """The session timeout is shorter or longer than the broker allows."""
    GROUP_FULL = auto()
    """The group or the broker has reached its limit of members."""
    TOO_LARGE = auto()
    """The metadata or the assignment is larger than the broker stores for a member."""
    GROUP_UNKNOWN = auto()
    """There is no such group."""
    GROUP_NOT_EMPTY = auto()
    """The group still has members."""
    SUBSCRIBED = auto()
    """Members of the group still read the topic."""
    NOT_YET = auto()
    """A change in progress has to finish first: ask again in a moment."""
    FENCED_EPOCH = auto()
    """The epoch is not the member's: give up all partitions and join again (KIP-848)."""
    STALE_EPOCH = auto()
    """A commit or a fetch of offsets without the member's current epoch: repeat it with that one (KIP-848)."""
    UNRELEASED_INSTANCE = auto()
    """Another live member has the same instance id: wait until it has left (KIP-848)."""
    UNSUPPORTED_ASSIGNOR = auto()
    """The broker has no assignor of this name (KIP-848)."""
    INVALID_PATTERN = auto()
    """The regular expression is invalid, or not supported by the broker (KIP-848)."""
