"""The conditions of appends over HTTP (RFC 9110, section 13), and the entity tags of records.

    ETag: "0-17-1767225600000"      partition, offset and timestamp
    ETag: "0-17-1767225600000_1-4"  and the key's last offset in another partition, after a late write (decision 44)

The timestamp tells a record from a later one at its offset, after a restore or in a recreated topic. A condition may
leave it out, and then concerns only the newest record.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace
from starlette.requests import Request

from logmq.broker.broker import BrokerCore
from logmq.broker.generations import Generations, Place
from logmq.broker.producing.contents import Content
from logmq.errors import shown
from logmq.protocols.http.problems import InvalidInput
from logmq.wire.conditions import Condition, EndsAt, HasValue, LastIs
from logmq.wire.http.producing import NO_RECORD, ProduceQuery
from logmq.wire.http.records import SEEN_PATTERN, split_seen, tag_of

CONDITION_HEADERS = (
    ("If-Match", "store only if this ETag is that of the key's newest record; with *, if the key has a value"),
    ("If-None-Match", "with *, store only if the key has no value"),
)
ETAG_HEADER = (("ETag", "identifies the key's newest record, for If-Match"),)

_TAG = re.compile(r"([0-9]{1,9})-([0-9]{1,18})(?:-([0-9]{1,18}))?" + SEEN_PATTERN)
_ANY = "*"


class Precondition(NamedTuple):
    """The header or parameter that states a request's condition."""

    name: str
    value: str

    def for_records(self, records: Sequence[Content]) -> Condition:
        """The condition for these records. Raises: InvalidInput."""
        if self.name == "if_end":
            return EndsAt(int(self.value))

        key = records[0].key
        if key is None or any(record.key != key for record in records):
            raise InvalidInput(f"with {self.name}, all records need the same key; if_end works without one", "key")
        if self in {("If-None-Match", _ANY), ("if_last", NO_RECORD)}:
            return HasValue(key, expected=False)
        if self == ("If-Match", _ANY):
            return HasValue(key, expected=True)
        if self.name == "If-None-Match":
            raise InvalidInput("If-None-Match can only be *, for a key without a value", self.name)

        tag = _TAG.fullmatch(self.value.removeprefix('"').removesuffix('"'))
        if tag is None:
            raise InvalidInput(f'{shown(self.value)} is not the ETag of one record, such as "0-17"', self.name)
        if tag[3] is None:
            return LastIs(key, int(tag[1]), int(tag[2]))
        _, seen = split_seen(tag[0])
        return LastIs(key, int(tag[1]), int(tag[2]), int(tag[3]), seen)


def precondition_of(request: Request, query: ProduceQuery) -> Precondition | None:
    """The condition of a request, if it has one. Raises: InvalidInput."""
    given = [
        Precondition(name.decode().title(), value.decode("latin-1").strip())
        for name, value in request.scope["headers"]
        if name == b"if-match" or (name == b"if-none-match" and _may_match(value.decode("latin-1")))
    ]
    if query.if_last is not None:
        given.append(Precondition("if_last", query.if_last))
    if query.if_end is not None:
        given.append(Precondition("if_end", str(query.if_end)))
    if len(given) > 1:
        raise InvalidInput(f"a request can have one condition, not {given[0].name} and {given[1].name}", given[1].name)
    return given[0] if given else None


def _may_match(tags: str) -> bool:
    """A client or a proxy may send the tags of other resources in If-None-Match. That condition always holds."""
    return any(
        tag.strip() == _ANY or _TAG.fullmatch(tag.strip().removeprefix("W/").strip('"')) for tag in tags.split(",")
    )


def etag_header(broker: BrokerCore, topic: str, last: LastIs) -> dict[str, str]:
    """The header with a record's tag."""
    rivals: tuple[Place, ...] = ()
    known = broker.topics.by_name.get(topic)
    if last.seen and known is not None and known.key_layout.boundaries:
        rivals = Generations(known, broker.epochs).rivals(Place(last.partition, last.offset), sorted(last.seen))
    return {"ETag": f'"{tag_of(replace(last, seen=rivals))}"'}
