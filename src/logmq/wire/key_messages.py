"""The bodies of LookUpKey, which finds the newest record of a key for less than half the processor time of HTTP.

It is framed and encoded like the requests in job_messages.py. It has no errors: the broker declines whatever it cannot
answer quickly from the index of a compacted topic, and the client then asks over HTTP.
"""

from __future__ import annotations

from msgspec import Struct

from logmq.records.records import BatchRecord

LOOK_UP_KEY = 10_002


class KeyRequest(Struct, frozen=True, array_like=True):
    """The key to look up."""

    topic: str
    key: bytes


class KeyResponse(Struct, frozen=True, array_like=True):
    """The newest record of the key, if it has any."""

    is_declined: bool = False
    partition: int = 0
    record: BatchRecord | None = None
