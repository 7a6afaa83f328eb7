"""Members of a classic group and of a consumer group (KIP-848). Each public method is a step of a script."""

from datetime import timedelta
from typing import Any

from kio.schema.errors import ErrorCode
from tests.oracle.scene import Scene, word
from tests.oracle.wire import Wire, poll

_LONG = timedelta(minutes=5)
"""No session or rebalance times out during a script."""


class Member:
    """What both kinds of members have in common."""

    def __init__(self, scene: Scene, id: str) -> None:
        self.id = id
        self._scene = scene
        self._generations = [-1]

    def generation(self, options: tuple[Any, ...] = ()) -> int:
        """Its generation or member epoch: with `earlier` the previous one, with `future` one that does not exist."""
        if "future" in options:
            return self._generations[-1] + 100
        return self._generations[-2 if "earlier" in options and len(self._generations) > 2 else -1]

    def _advance(self, generation: int) -> int:
        if generation != self._generations[-1]:
            self._generations.append(generation)
        return self._scene.generations(generation)

    def offset(self, partition: str, *options: str) -> str:
        """OffsetCommit."""
        fields = self._scene.offset_fields(int(partition))
        fields |= {"member_id": self.id, "generation_id_or_member_epoch": self.generation(options)}
        return word(self._scene.ask_group("offset_commit", 9, **fields).error_code)


class ClassicMember(Member):
    """Its JoinGroup may wait for the other member; the step that ends the wait reports both answers."""

    def __init__(self, scene: Scene, group: list[ClassicMember]) -> None:
        super().__init__(scene, "")
        self._group = group
        self._leads = False
        self._joining: Wire | None = None
        """The connection on which its JoinGroup waits."""
        group.append(self)

    def _fields(self, options: tuple[str, ...]) -> dict[str, Any]:
        return {"group_id": self._scene.name, "member_id": self.id, "generation_id": self.generation(options)}

    def _describe(self) -> tuple[str, set[str]]:
        fields = {"groups": [self._scene.name], "include_authorized_operations": False}
        group = self._scene.ask_group("describe_groups", 5, **fields)
        return group.group_state, {member.member_id for member in group.members}

    def join(self) -> str:
        """JoinGroup, after asking for a member id if it is not in the group."""
        if self._joining:
            return "nothing to send"
        topic = self._scene.name.encode()
        subscription = b"\0\0\0\0\0\1" + len(topic).to_bytes(2) + topic + b"\xff\xff\xff\xff"
        fields = {"group_id": self._scene.name, "session_timeout": _LONG, "rebalance_timeout": _LONG}
        fields |= {"protocol_type": "consumer", "protocols": [{"name": "range", "metadata": subscription}]}
        if self.id not in self._describe()[1]:
            first = self._scene.ask_group("join_group", 9, member_id="", **fields)
            assert first.error_code is ErrorCode.member_id_required, first
            self.id = first.member_id
        self._joining = wire = self._scene.router.connect(self._scene.group_coordinator)
        wire.send("join_group", 9, member_id=self.id, **fields)
        poll(lambda: wire.has_response() or self._is_rebalancing(), bool)
        return self._end_rebalance() or (self._joined() if wire.has_response() else "waiting")

    def _is_rebalancing(self) -> bool:
        state, ids = self._describe()
        return state == "PreparingRebalance" and self.id in ids

    def _end_rebalance(self) -> str:
        """The answers to JoinGroup, if all members have sent it."""
        waiting = [member for member in self._group if member._joining]
        if self._describe()[1] - {member.id for member in waiting}:
            return ""
        return ", ".join(member._joined() for member in waiting)

    def _joined(self) -> str:
        assert self._joining is not None
        answer, self._joining = self._joining.receive(), None
        if answer.error_code is not ErrorCode.none:
            return word(answer.error_code)
        self._leads = answer.leader == self.id
        return f"{'leader' if self._leads else 'follower'} of generation {self._advance(answer.generation_id)}"

    def sync(self, *options: str) -> str:
        """SyncGroup, unless it would have to wait for the leader's."""
        state, ids = self._describe()
        if state == "CompletingRebalance" and not self._leads:
            return "nothing to send"
        assignments = [{"member_id": id, "assignment": bytes(10)} for id in ids if self._leads]
        return word(self._scene.ask_group("sync_group", 3, **self._fields(options), assignments=assignments).error_code)

    def heartbeat(self, *options: str) -> str:
        """Heartbeat."""
        return word(self._scene.ask_group("heartbeat", 4, **self._fields(options)).error_code)

    def leave(self) -> str:
        """LeaveGroup."""
        if self._joining or not self.id:
            return "nothing to send"
        fields = {"group_id": self._scene.name, "members": [{"member_id": self.id, "group_instance_id": None}]}
        answer = self._scene.ask_group("leave_group", 5, **fields)
        return f"{word(answer.error_code)} {self._end_rebalance()}".strip()


class ConsumerMember(Member):
    """Its group uses the range assignor, which gives the first partition to the member whose id sorts first."""

    def __init__(self, scene: Scene, id: str) -> None:
        super().__init__(scene, id)
        self._assigned: list[int] = []

    def join(self) -> str:
        """ConsumerGroupHeartbeat with epoch 0."""
        self._scene.await_group_coordinator()
        self._assigned = []
        return self._heartbeat(
            0, rebalance_timeout=_LONG, subscribed_topic_names=[self._scene.name], server_assignor="range"
        )

    def heartbeat(self, *options: str) -> str:
        """ConsumerGroupHeartbeat that acknowledges the last assignment."""
        return self._heartbeat(self.generation(options)) if self.generation() > 0 else "nothing to send"

    def leave(self) -> str:
        """ConsumerGroupHeartbeat with epoch -1."""
        fields = {"group_id": self._scene.name, "member_id": self.id, "member_epoch": -1, "topic_partitions": None}
        return word(self._scene.ask_group("consumer_group_heartbeat", 1, **fields).error_code)

    def _heartbeat(self, epoch: int, **fields: Any) -> str:
        owned = [{"topic_id": self._scene.topic_id, "partitions": self._assigned}] if self._assigned else []
        fields |= {"group_id": self._scene.name, "member_id": self.id, "member_epoch": epoch}
        answer = self._scene.ask_group("consumer_group_heartbeat", 1, **fields, topic_partitions=owned)
        if answer.error_code is not ErrorCode.none:
            return word(answer.error_code)
        if answer.assignment is not None:
            self._assigned = sorted(index for topic in answer.assignment.topic_partitions for index in topic.partitions)
        return f"ok epoch {self._advance(answer.member_epoch)} partitions {self._assigned}"
