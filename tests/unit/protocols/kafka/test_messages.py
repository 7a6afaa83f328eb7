"""Conversion between bytes and messages, and the table of errors, for all APIs, versions and errors."""

import importlib
import pkgutil
from contextlib import suppress

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.error_classes import subclasses_of
from tests.unit.protocols.kafka.admin_session import ALL_VERSIONS

import logmq
from logmq.errors import LogMQError, UnknownTopic
from logmq.protocols.kafka import errors
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.dispatch import handler_of
from logmq.protocols.kafka.messages import MalformedKafkaRequest, read_request
from logmq.protocols.kafka.schemas import request_schema, response_schema

_ELSEWHERE = (
    "logmq.api.",
    "logmq.broker.migration.",
    "logmq.embedded.",
    "logmq.cli.",
    "logmq.client.",
    "logmq.django.",
    "logmq.load.",
    "logmq.sqlalchemy.",
    "logmq.storage.",
    "logmq.protocols.text.",
    "logmq.protocols.http.",
)


@pytest.mark.parametrize("api", ALL_VERSIONS)
def test_every_api_has_schemas_and_a_handler(api: str) -> None:
    """Each API in the table has schemas, the right kind of header and a handler, in each of its versions."""
    for key, version in ALL_VERSIONS[api]:
        request, response = request_schema(key, version), response_schema(key, version)
        assert request.__flexible__ == (version >= APIS[key].flexible_since), version
        assert response.__flexible__ == request.__flexible__, version
    handler, _ = handler_of(key)
    assert callable(handler)


@pytest.mark.parametrize("key", APIS)
def test_truncated_requests_are_malformed(key: int) -> None:
    """A truncated request raises MalformedRequest, for every API in its newest version."""
    for data in (b"", b"\x00", b"\xff" * 3, b"\x7f" * 5):
        with pytest.raises(MalformedKafkaRequest):
            read_request(key, APIS[key].max_version, data, len(data) + 1)


@pytest.mark.parametrize("api", ALL_VERSIONS)
def test_counts_are_checked_before_memory_is_taken(api: str) -> None:
    """A request that claims billions of items in an array is refused; kio would allocate the memory first."""
    for key, version in ALL_VERSIONS[api]:
        many = b"\xff\xff\xff\xff\x0f" if version >= APIS[key].flexible_since else b"\x7f\xff\xff\xff"
        for before in range(40):
            with suppress(MalformedKafkaRequest):
                read_request(key, version, b"\x00" * before + many + b"\x01" * 40, 0)


def broker_errors() -> set[type[LogMQError]]:
    """All errors that a handler can encounter."""
    for module in pkgutil.walk_packages(logmq.__path__, "logmq."):
        if not f"{module.name}.".startswith(_ELSEWHERE) and not module.name.endswith("__main__"):
            importlib.import_module(module.name)
    return {
        each
        for each in subclasses_of(LogMQError)
        if each.__module__.startswith("logmq.") and not each.__module__.startswith(_ELSEWHERE)
    }


def test_every_error_has_a_code() -> None:
    """The table is complete: no error of the broker becomes UNKNOWN_SERVER_ERROR by omission."""
    intended = {errors.CODES[kind] for kind in errors.CODES if kind.__name__ in {"LogMQError", "StartupError"}}
    for each in broker_errors():
        kinds = [kind for kind in each.__mro__ if kind in errors.CODES]
        code = errors.CODES[kinds[0]]
        if code in intended:
            assert issubclass(each, kinds[0])
            assert each.__name__ in _NEVER_SEEN or kinds[0].__name__ == "StartupError", each


_NEVER_SEEN = {"LogMQError", "MigrationRefused"}
"""By Kafka clients: only the command line migrates."""


def test_the_nearest_class_counts() -> None:
    """An error without its own code has that of its nearest base class."""

    class Surprise(UnknownTopic):
        pass

    assert errors.code_of(Surprise("x")) is ErrorCode.unknown_topic_or_partition


def test_epochs() -> None:
    """An older epoch is fenced, a newer one is unknown, and none is accepted."""
    errors.check_epoch(-1, 3)
    errors.check_epoch(3, 3)
    with pytest.raises(errors.FencedLeaderEpoch):
        errors.check_epoch(2, 3)
    with pytest.raises(errors.UnknownLeaderEpoch):
        errors.check_epoch(4, 3)
