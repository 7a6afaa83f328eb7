"""`__consumer_offsets` as Kafka clients read it: monitoring and backup tools expect the records that Kafka writes.

It is stored as lines of JSON (broker/groups/offsets.py), which the other protocols show. Here, each line becomes

    an offset        OffsetCommitKey    1 i16 | group | topic | partition i32
                     OffsetCommitValue  3 i16 | offset i64 | leader epoch i32 | metadata | commit time i64
    a membership     GroupMetadataKey   2 i16 | group
                     GroupMetadataValue 3 i16 | protocol type | generation i32 | protocol nullable | leader nullable
                                        | time i64 | members array: member id | instance id nullable | client id
                                          | client host | rebalance timeout i32 | session timeout i32
                                          | subscription bytes | assignment bytes

and a deletion the key with a null value. Strings have an i16 length, bytes and arrays an i32 length. The memberships of
KIP-848 groups have other records in Kafka and are left out.

Source: Kafka's OffsetCommitKey.json, OffsetCommitValue.json, GroupMetadataKey.json, GroupMetadataValue.json.
"""

import json
import struct
from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import Any

from logmq.broker.groups.entries import NO_LEADER_EPOCH
from logmq.limits import KIB
from logmq.records.records import encode_fields

LINES_SIZE_MAX = 64 * KIB
"""Bytes of lines to translate at a time: some 600 offsets, in a few milliseconds."""

_I16 = struct.Struct(">h")
_I32 = struct.Struct(">i")
_COMMITTED = struct.Struct(">hqi")
_OFFSET_KEY, _GROUP_KEY = _I16.pack(1), _I16.pack(2)
_VALUE_VERSION = 3
_TIME = struct.Struct(">q")
_CONSUMER = "consumer"


def encode_lines(payloads: Sequence[bytes], offset_deltas: Sequence[int]) -> tuple[bytes, int]:
    """The uncompressed body of a batch with the records for these lines, and their number.

    They are smaller than the lines.
    """
    found = [(*record, delta) for line, delta in zip(payloads, offset_deltas, strict=True) if (record := _record(line))]
    keys = [one[0] for one in found]
    values = [one[1] for one in found]
    deltas = [one[2] for one in found]
    return encode_fields(keys, values, [()] * len(found), [0] * len(found), deltas), len(found)


def _record(line: bytes) -> tuple[bytes, bytes | None] | None:
    """Key and value for a line; None if Kafka has no record for it."""
    fields = json.loads(line)
    if "group" not in fields or "producer_id" in fields:  # the latter does not count yet
        return None
    group = _string(fields["group"])
    if "topic" in fields:
        key = b"".join((_OFFSET_KEY, group, _string(fields["topic"]), _I32.pack(fields["partition"])))
        return key, None if fields["offset"] is None else _offset(fields)
    if "membership" not in fields:
        return _GROUP_KEY + group, None
    membership = fields["membership"] or {}
    if membership.get("type"):
        return None
    return (_GROUP_KEY + group, _membership(membership))


def _offset(fields: Mapping[str, Any]) -> bytes:
    head = _COMMITTED.pack(_VALUE_VERSION, fields["offset"], fields.get("leader_epoch", NO_LEADER_EPOCH))
    return b"".join((head, _string(fields.get("metadata", "")), _TIME.pack(fields["committed_ms"])))


def _membership(fields: Mapping[str, Any]) -> bytes:
    """The members of a classic group; of one that the last member has left, if there are no fields."""
    protocol = fields.get("protocol_name")
    members = fields.get("members", ())
    pieces = [
        _I16.pack(_VALUE_VERSION),
        _string(fields.get("protocol_type", _CONSUMER)),
        _I32.pack(fields.get("generation", 0)),
        _string(protocol),
        _string(fields.get("leader")),
        _TIME.pack(-1),
        _I32.pack(len(members)),
    ]
    for one in members:
        subscription = next((data for name, data in one["protocols"] if name == protocol), "")
        pieces += [_string(one[name]) for name in ("member_id", "instance_id", "client_id", "client_host")]
        pieces += [_I32.pack(one["rebalance_timeout_ms"]), _I32.pack(one["session_timeout_ms"])]
        pieces += [_octets(subscription), _octets(one["assignment"])]
    return b"".join(pieces)


def _string(text: str | None) -> bytes:
    if text is None:
        return _I16.pack(-1)
    data = text.encode("utf-8", "surrogateescape")
    return _I16.pack(len(data)) + data


def _octets(base64: str) -> bytes:
    data = b64decode(base64)
    return _I32.pack(len(data)) + data
