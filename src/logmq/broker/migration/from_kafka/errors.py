"""The refusals that a caller treats in a special way."""

from logmq.errors import MigrationRefused


class TemporaryRefusal(MigrationRefused):
    """Kafka may give an answer later, as when a leader is moving."""

    def __init__(self, subject: str, reason: str) -> None:
        super().__init__(f"{subject}: {reason}")
        self.subject = subject


class SourceUnreachable(TemporaryRefusal):
    """The Kafka cluster, or one of its brokers, does not answer."""


class WrongCopy(MigrationRefused):
    """The copy of a topic differs from the topic in Kafka, so it has to be made anew."""

    def __init__(self, topic: str, reason: str) -> None:
        super().__init__(f"{reason}; run the command again, which copies topic {topic} anew")
        self.topic = topic
