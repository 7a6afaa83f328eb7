"""ApiVersions (18): the APIs and versions that the broker supports. Any version is answered, so that client and broker
can find a common one."""

from __future__ import annotations

from functools import cache

from kio.schema.errors import ErrorCode

from logmq.protocols.kafka.api import API_VERSIONS, APIS, PRODUCE, SASL_HANDSHAKE
from logmq.protocols.kafka.context import Context
from logmq.protocols.kafka.dispatch import Answer
from logmq.protocols.kafka.framing import Frame, respond
from logmq.protocols.kafka.messages import Fields, read_request, write_response

ADVERTISED_MIN_VERSIONS = {PRODUCE: 0, SASL_HANDSHAKE: 0}
"""Produce is advertised from version 0 on, although versions below the table's are refused. Otherwise librdkafka before
2.9 sends gzip, snappy and lz4 uncompressed; Apache Kafka 4 does the same. Old versions also need SaslHandshake from
version 0 on to log in, although they send version 1.

Source: KAFKA-18659."""


_FEATURES = {"group.version": 1, "transaction.version": 2}
"""Kafka's names for the consumer groups of KIP-848 and the transactions of KIP-890, with the levels that have them."""
_JAVA = "apache-kafka-java"
"""The client that uses features. They are in tagged fields, which librdkafka before 2.1 mistakes for a truncated
response; programs give it many names."""


def handle_frame(frame: Frame, context: Context) -> Answer:
    """Return the table of APIs, and the features for the client that uses them (KIP-584)."""
    request = read_request(frame.key, frame.version, frame.data, frame.position)
    client = getattr(request, "client_software_name", "")
    return respond(frame, _body(frame.version, client == _JAVA))


@cache
def _body(version: int, with_features: bool) -> bytes:
    features = _features() if with_features else {}
    return write_response(API_VERSIONS, version, {**response(ErrorCode.none), **features})


def _features() -> Fields:
    return {
        "supported_features": [
            {"name": name, "min_version": 0, "max_version": level} for name, level in _FEATURES.items()
        ],
        "finalized_features_epoch": 0,
        "finalized_features": [
            {"name": name, "max_version_level": level, "min_version_level": level} for name, level in _FEATURES.items()
        ],
    }


def response(error_code: ErrorCode) -> Fields:
    """The response's fields, also for a version that is not supported."""
    keys = [
        {
            "api_key": api.key,
            "min_version": ADVERTISED_MIN_VERSIONS.get(api.key, api.min_version),
            "max_version": api.max_version,
        }
        for api in APIS.values()
    ]
    return {"error_code": error_code, "api_keys": keys}
