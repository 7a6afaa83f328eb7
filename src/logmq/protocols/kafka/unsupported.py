"""The response to a request for an API or a version that the broker does not support.

Some clients do not consult ApiVersions, such as sarama when that is turned off. They get a complete response with
UNSUPPORTED_VERSION if its schema is known and has an error code for the request as a whole. Any other response is only
an error code, since an empty list of results would look like a success.
"""

import dataclasses
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
from kio.index import KioIndexError, load_response_schema
from kio.schema.errors import ErrorCode

from logmq.errors import InvalidJobRequest
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.encoding import Fields, encode
from logmq.protocols.kafka.framing import BadFrame, Frame, respond
from logmq.protocols.kafka.schemas import SchemaField, fields_of
from logmq.wire.conditions import APPEND_IF, AppendIfRequest, AppendIfResponse, AppendOutcome
from logmq.wire.failures import failure_of
from logmq.wire.job_messages import ACKNOWLEDGE_JOBS, STREAM_JOBS, TAKE_JOBS, JobsResponse
from logmq.wire.protocol import CLIENT_TOO_OLD

_JOB_APIS = frozenset({TAKE_JOBS, ACKNOWLEDGE_JOBS, STREAM_JOBS})
_ERROR_ONLY = ErrorCode.unsupported_version.value.to_bytes(2)
_NO_TAGS = b"\x00"
_EMPTY_VALUES: Mapping[str, object] = {
    "string": "",
    "bytes": b"",
    "timedelta_i32": timedelta(0),
    "timedelta_i64": timedelta(0),
    "datetime_i64": datetime.fromtimestamp(0, UTC),
    "uuid": None,
}
"""By kio's name of the type. For all others it is 0."""


def refusal_of_unsupported(frame: Frame) -> bytes:
    """The whole response."""
    if frame.version == 0 and (frame.key in _JOB_APIS or frame.key == APPEND_IF):
        return respond(frame, msgspec.msgpack.encode(_refusal_of_old_client(frame)))

    try:
        schema: Any = load_response_schema(frame.key, frame.version)
    except KioIndexError:
        return respond(frame, _ERROR_ONLY)
    if "error_code" not in {field.name for field in dataclasses.fields(schema)}:
        return respond(frame, _ERROR_ONLY)

    message = f"LogMQ does not support version {frame.version} of API {frame.key}"
    fields = {**_empty_message(schema), "error_code": ErrorCode.unsupported_version, "error_message": message}
    header_tags = _NO_TAGS if schema.__flexible__ and frame.key not in APIS else b""  # `respond` knows the others
    return respond(frame, header_tags + encode(schema, fields))


def _refusal_of_old_client(frame: Frame) -> JobsResponse | AppendIfResponse:
    """Tell a client before 0.15 to upgrade. After a bare error code, it would report that the broker is too old.

    Raises: BadFrame.
    """
    error = failure_of(InvalidJobRequest(CLIENT_TOO_OLD))
    if frame.key != APPEND_IF:
        return JobsResponse(error=error)
    try:
        request = msgspec.msgpack.decode(memoryview(frame.data)[frame.position :], type=AppendIfRequest)
    except (ValueError, RecursionError) as failure:
        raise BadFrame(f"malformed AppendIf request: {failure}") from None
    return AppendIfResponse([AppendOutcome(error=error)] * len(request.appends))


def _empty_message(schema: Any) -> Fields:
    return {field.name: _empty_value(field) for field in fields_of(schema) if field.default is dataclasses.MISSING}


def _empty_value(field: SchemaField) -> object:
    if field.is_array:
        return ()
    if field.nullable:
        return None
    return _empty_message(field.nested) if field.nested else _EMPTY_VALUES.get(field.kind, 0)
