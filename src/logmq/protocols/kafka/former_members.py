"""Keeps a client that has lost its membership, as in a restore, from committing as if it had never had one.

When aiokafka learns that it is no member any more, it commits its position once more, without a member id, and only
then joins again. A group without members accepts that, although the position may be beyond messages that the client
has never seen. So for a while such commits are refused on the connection that was told; other clients may make them.
Clients that know KIP-848 (OffsetCommit 9) do not do this, and get Kafka's answers.
"""

_REJOIN_S = 30.0
"""How long a client may take to join again. Afterwards it may have chosen to read without being a member."""


class FormerMember:
    """The last group that has not known this connection's client."""

    def __init__(self) -> None:
        self._group = ""
        self._until_s = 0.0

    def note(self, group: str, now_s: float) -> None:
        """Record that the client took itself for a member of a group that has none."""
        self._group = group
        self._until_s = now_s + _REJOIN_S

    def is_of(self, group: str, now_s: float) -> bool:
        """Whether the client is expected to join this group again."""
        return group == self._group and now_s < self._until_s
