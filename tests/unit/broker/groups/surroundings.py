"""What `Groups` needs around it."""

from logmq.broker.groups.classic.member import JoinProtocol, JoinRequest
from logmq.model import TopicMetadata


class StillMeta:
    """Topics that never change."""

    def __init__(self, topics: list[TopicMetadata]) -> None:
        self._topics = topics

    async def refresh(self) -> bool:
        return False

    async def topics(self) -> list[TopicMetadata]:
        return self._topics

    async def entries(self, _kind: str) -> dict[str, str]:
        return {}


def joining(fresh: str = "fresh") -> JoinRequest:
    """The request of a member that joins."""
    protocols = (JoinProtocol("range", b"m"),)
    return JoinRequest(
        "", None, fresh, "client", "/host", 10_000, 10_000, "consumer", protocols,
        requires_member_id=False, can_skip_assignment=False,
    )  # fmt: skip
