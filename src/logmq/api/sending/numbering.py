"""The sequence numbers of one partition, which the event loop and blocking callers use in turns.

The broker stores a producer's batches only in the order of their numbers, and refuses those of an earlier epoch
(KIP-98, KIP-360). So a batch that the network has delayed cannot land after a later one, on any connection.
"""

from logmq.api.kafka.batches import ClientProducer

_SEQUENCE_MASK = 0x7FFFFFFF
_EPOCH_MAX = 0x7FFE
"""Kafka reserves the highest epoch for its coordinators."""


class Numbering:
    """The producer and the sequence number of a partition's next batch. Only its current `user` may change them."""

    __slots__ = ("_claim", "producer", "sequence")

    def __init__(self, producer: ClientProducer | None = None, sequence: int = 0) -> None:
        self.producer = producer
        self.sequence = sequence
        self._claim: dict[str, object] = {}
        """A lock that names its holder. `setdefault` is one step, which neither a thread nor a signal can divide."""

    @property
    def user(self) -> object:
        """Who has claimed it; None if nobody has. For any thread."""
        return self._claim.get("user")

    def claim(self, user: object) -> object:
        """Make `user` the only user of these sequence numbers, unless they have one.

        Returns their user. For any thread.
        """
        return self._claim.setdefault("user", user)

    def release(self) -> None:
        """Let another user claim these sequence numbers."""
        self._claim.clear()

    def advance(self, count: int) -> None:
        """Continue after a batch of `count` messages that was stored."""
        self.sequence = (self.sequence + count) & _SEQUENCE_MASK

    def restart(self, producer: ClientProducer | None) -> None:
        """Begin again with another producer id or epoch."""
        self.producer = producer
        self.sequence = 0

    def bump_epoch(self) -> None:
        """Begin the next epoch. After the last one there is no producer, and a new id is needed."""
        assert self.producer is not None
        if self.producer.epoch < _EPOCH_MAX:
            self.restart(ClientProducer(self.producer.id, self.producer.epoch + 1))
        else:
            self.restart(None)
