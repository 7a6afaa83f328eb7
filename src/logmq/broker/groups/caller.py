"""Who a request to a group comes from, for groups of every type."""

from msgspec import Struct


class Caller(Struct, frozen=True):
    """The sender of a request: a member id, and for static members also the instance id."""

    member_id: str
    instance_id: str | None = None
