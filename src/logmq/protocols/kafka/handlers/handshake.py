"""The first requests on a connection: version negotiation and the SASL login."""

from __future__ import annotations

from datetime import timedelta
from functools import cache
from typing import TYPE_CHECKING

from kio.schema.errors import ErrorCode

from logmq.errors import LogMQError
from logmq.protocols.kafka.api import API_VERSIONS, APIS, PRODUCE, SASL_HANDSHAKE
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.dispatch import Answer
from logmq.protocols.kafka.framing import Frame, respond
from logmq.protocols.kafka.items import SUCCESS, failure
from logmq.protocols.kafka.messages import Fields, read_request, write_response
from logmq.protocols.kafka.sasl import MECHANISMS

if TYPE_CHECKING:
    from logmq.protocols.kafka import requests

ADVERTISED_MIN_VERSIONS = {PRODUCE: 0, SASL_HANDSHAKE: 0}
"""Produce is advertised from version 0 on, although versions below the table's are refused. Otherwise librdkafka before
2.9 sends gzip, snappy and lz4 uncompressed; Apache Kafka 4 does the same. Old versions also need SaslHandshake from
version 0 on to log in, although they send version 1.

Source: KAFKA-18659."""


_FEATURES = {
    "group.version": (0, 1),
    "metadata.version": (7, 33),
    "share.version": (0, 2),
    "transaction.version": (0, 2),
}
"""The lowest and the current level of each feature, as in Kafka 4.4: the consumer groups of KIP-848, the release that
tools show (33 is 4.4-IV2), share groups with dead letters, and the transactions of KIP-890."""
_LEVEL_0_SINCE = 4
"""Clients that send an older version fail on a supported feature whose lowest level is 0 (KAFKA-17011)."""
_NO_NODE = -1
_JAVA = "apache-kafka-java"
"""The client that uses Kafka's features. They are in tagged fields, which librdkafka before 2.1 mistakes for a
truncated response; programs give it many names."""


# -- ApiVersions -------------------------------------------------------------------------------------------------------


def api_versions_frame(frame: Frame, context: KafkaContext) -> Answer:
    """Return the APIs and versions that the broker supports. Any version is answered, so that client and broker can
    find a common one.

    Return the table of APIs, and the features for the clients that use them (KIP-584).
    """
    request: requests.ApiVersions = read_request(frame.key, frame.version, frame.data, frame.position)
    if (code := _check_destination(request, context)) is not ErrorCode.none:
        count_error(API_VERSIONS, code, context)
        return respond(frame, write_response(API_VERSIONS, frame.version, {"error_code": code, "api_keys": ()}))
    client = getattr(request, "client_software_name", "")
    context.software.identify(client, getattr(request, "client_software_version", ""))
    return respond(frame, _versions_body(frame.version, client == _JAVA))


def _check_destination(request: requests.ApiVersions, context: KafkaContext) -> ErrorCode:
    """An error if the client expects another broker or cluster at this address (KIP-1242)."""
    cluster_id, node_id = getattr(request, "cluster_id", None), getattr(request, "node_id", _NO_NODE)
    if (cluster_id is None) != (node_id == _NO_NODE):
        return ErrorCode.invalid_request
    if cluster_id is not None and (cluster_id, node_id) != (context.cluster_id, context.node.node_id):
        return ErrorCode.rebootstrap_required
    return ErrorCode.none


@cache
def _versions_body(version: int, with_features: bool) -> bytes:
    features = _features(version) if with_features else {}
    return write_response(API_VERSIONS, version, {**versions_response(ErrorCode.none), **features})


def _features(version: int) -> Fields:
    return {
        "supported_features": [
            {"name": name, "min_version": lowest, "max_version": level}
            for name, (lowest, level) in _FEATURES.items()
            if lowest > 0 or version >= _LEVEL_0_SINCE
        ],
        "finalized_features_epoch": 0,
        "finalized_features": [
            {"name": name, "max_version_level": level, "min_version_level": level}
            for name, (_, level) in _FEATURES.items()
        ],
    }


def versions_response(error_code: ErrorCode) -> Fields:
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


# -- SaslHandshake -----------------------------------------------------------------------------------------------------


def sasl_handshake(request: requests.SaslHandshake, context: KafkaContext) -> Fields:
    """Choose the mechanism of a client's login.

    Return all mechanisms, and an error if the requested one cannot be used now. Source: KIP-43.
    """
    return {"error_code": context.sasl.choose(request.mechanism), "mechanisms": MECHANISMS}


# -- SaslAuthenticate --------------------------------------------------------------------------------------------------


async def sasl_authenticate(request: requests.SaslAuthenticate, context: KafkaContext) -> Fields:
    """Process one message of a client's login. Source: KIP-152.

    Answer the message. After an error the connection is closed. Sessions do not expire (KIP-368: a lifetime of 0),
    so clients need not log in again on the same connection.
    """
    audit, session = context.security.audit, context.session
    before = session.method
    try:
        answer = await context.sasl.answer(request.auth_bytes, context.security.authenticator, context.session)
    except LogMQError as error:
        audit.refused(session, "login", str(error), claimed=session.claimed)
        return {"auth_bytes": b"", "session_lifetime": timedelta(0), **failure(error)}
    if session.method is not before:
        audit.done(session, "login")
    return {"auth_bytes": answer, "session_lifetime": timedelta(0), **SUCCESS}
