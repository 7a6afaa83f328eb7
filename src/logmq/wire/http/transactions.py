"""The call that stores records and the offsets of groups atomically."""

from typing import Annotated

from msgspec import Meta, Struct

from logmq.limits import HTTP_GROUP_OFFSETS_MAX
from logmq.wire.http.call import Call
from logmq.wire.http.groups import NewOffset
from logmq.wire.http.producing import NewRecord


class TopicRecord(NewRecord, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A record to be stored, and its topic."""

    topic: str


class GroupOffset(NewOffset, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The offset of the record that a group will read next."""

    group: str


class NewTransaction(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Records and group offsets to store atomically."""

    records: list[TopicRecord] = []
    offsets: Annotated[list[GroupOffset], Meta(max_length=HTTP_GROUP_OFFSETS_MAX)] = []


class TopicPlaced(Struct, frozen=True, gc=False):
    """Where a record is stored."""

    topic: str
    partition: int
    offset: int


class TransactionAnswer(Struct, frozen=True, omit_defaults=True):
    """The partition and offset of each record, in the order of the request."""

    offsets: list[TopicPlaced]


RUN_TRANSACTION = Call("POST", "/transactions", body=NewTransaction, answer=TransactionAnswer)
