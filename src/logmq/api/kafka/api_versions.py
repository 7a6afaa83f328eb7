"""The ApiVersions request, with which the client asks a broker for its features (`wire/features.py`).

Its response differs from all others: the header has no tagged fields, and what matters is in one of the body's.
"""

from __future__ import annotations

from logmq.api.kafka.fields import INT16, INT32, STRING, array, structure
from logmq.api.kafka.link import KafkaLink
from logmq.wire.features import CLIENT_SOFTWARE, KAFKA_PREFIX
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage

_KEY = 18
_VERSION = 3
_REQUEST = b"\x00" + structure(name=STRING, version=STRING).write({"name": CLIENT_SOFTWARE, "version": "unknown"})
_APIS = array(structure(key=INT16, min_version=INT16, max_version=INT16))
_FINALIZED_TAG = 2
_FINALIZED = array(structure(name=STRING, max_level=INT16, min_level=INT16))


async def announced_features(link: KafkaLink, timeout_s: float) -> frozenset[str]:
    """The names of a broker's features; none from an older broker. Raises: ConnectionLost, ProtocolViolation."""
    response = await link.exchange(_KEY, _VERSION, _REQUEST, timeout_s)
    try:
        names = _finalized_in(response)
    except MalformedMessage:
        raise link.wrong_protocol() from None
    return frozenset(name.removeprefix(KAFKA_PREFIX) for name in names if name.startswith(KAFKA_PREFIX))


def _finalized_in(response: bytes) -> list[str]:
    reader = KafkaReader(response, 0, items_max=len(response))
    INT16.read(reader)  # no error applies to this version
    _APIS.read(reader)
    INT32.read(reader)  # the throttle time

    field = reader.tagged(_FINALIZED_TAG)
    if field is None:
        return []
    return [one.name for one in _FINALIZED.read(KafkaReader(field, 0, items_max=len(field)))]
