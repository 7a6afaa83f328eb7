"""The members of a stable group as they are stored, so that a restart of the broker does not end its generation.

    {"generation": 3, "protocol_type": "consumer", "protocol_name": "range", "leader": "c1-...", "members": [
        {"member_id": "c1-...", "instance_id": null, "client_id": "c1", "client_host": "/10.0.0.1",
         "session_timeout_ms": 45000, "rebalance_timeout_ms": 300000,
         "protocols": [["range", "<base64>"]], "assignment": "<base64>"}, ...]}

The members of a rebalance in progress are not stored: their clients join again.
"""

from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from logmq.broker.groups.classic.member import ClassicMember, JoinProtocol
from logmq.runtime.turns import in_turns

_TURN_MEMBER_COUNT = 500
"""Members converted before other clients get their turn, in some 2 ms."""


class ClassicMembership(Struct, frozen=True):
    """A generation of a group with all its members."""

    generation: int
    protocol_type: str
    protocol_name: str
    leader: str
    members: tuple[ClassicMember, ...]


async def encode(membership: ClassicMembership) -> dict[str, Any]:
    """Convert a membership to JSON values, in turns with other clients."""
    return {
        "generation": membership.generation,
        "protocol_type": membership.protocol_type,
        "protocol_name": membership.protocol_name,
        "leader": membership.leader,
        "members": [_encode_member(member) async for member in in_turns(membership.members, _TURN_MEMBER_COUNT)],
    }


def decode(fields: Mapping[str, Any], now_ms: int) -> ClassicMembership:
    """Rebuild a classic group's membership from its stored fields. The members' sessions begin at `now_ms`."""
    members = tuple(_decode_member(one, now_ms) for one in fields["members"])
    return ClassicMembership(
        fields["generation"], fields["protocol_type"], fields["protocol_name"], fields["leader"], members
    )


def _encode_member(member: ClassicMember) -> dict[str, Any]:
    return {
        "member_id": member.member_id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "client_host": member.client_host,
        "session_timeout_ms": member.session_timeout_ms,
        "rebalance_timeout_ms": member.rebalance_timeout_ms,
        "protocols": [[one.name, b64encode(one.metadata).decode()] for one in member.protocols],
        "assignment": b64encode(member.assignment).decode(),
    }


def _decode_member(fields: Mapping[str, Any], now_ms: int) -> ClassicMember:
    return ClassicMember(
        fields["member_id"],
        fields["instance_id"],
        fields["client_id"],
        fields["client_host"],
        fields["session_timeout_ms"],
        fields["rebalance_timeout_ms"],
        tuple(JoinProtocol(name, b64decode(metadata)) for name, metadata in fields["protocols"]),
        now_ms + fields["session_timeout_ms"],
        is_new=False,
        assignment=b64decode(fields["assignment"]),
    )
