"""Errors as RFC 9457 problem documents, by one table from the broker's errors to statuses and codes.

    {"type": "urn:logmq:error:unknown-topic", "title": "Unknown topic", "status": 404, "code": "UNKNOWN_TOPIC",
     "detail": "there is no topic 'x'; ...", "field": "partition"}

`code` is the same as in the text protocol for errors that both have. `field` is present if a single input is at fault.
"""

import re
from collections.abc import Mapping, Sequence

import msgspec
from starlette.exceptions import HTTPException
from starlette.responses import Response

from logmq import errors
from logmq.protocols.http.complaints import in_plain_words
from logmq.wire.http import registry
from logmq.wire.http.open_transactions import TRANSACTION_OPEN
from logmq.wire.http.problems import Problem, RefusedReceipt
from logmq.wire.protocol import MISMATCH_CODE

MEDIA_TYPE = "application/problem+json"


class RequestProblem(errors.RequestError):
    """A request that is wrong at the level of HTTP. `field` names the input, as in `records[3].value.base64`."""

    status = 400
    code = "BAD_REQUEST"
    closes = False
    """Whether the connection has to end, because the next request cannot be told from the rest of this one."""
    headers: Mapping[str, str] = {}
    """Further headers of the response."""

    def __init__(self, detail: str, field: str | None = None) -> None:
        super().__init__(detail)
        self.field = field


class InvalidInput(RequestProblem):
    """A parameter or a part of the body is invalid."""

    code = "INVALID_INPUT"


class UnknownField(InvalidInput):
    """An object in the input has a field that does not exist."""


class NotAnObject(InvalidInput):
    """The input has other JSON where an object is expected."""


class NotFound(RequestProblem):
    """There is nothing at this path."""

    status, code = 404, "NOT_FOUND"


class NoRecord(RequestProblem):
    """The partition has no record at exactly this offset."""

    status, code = 404, "NO_RECORD"


class TransactionOpen(RequestProblem):
    """An open transaction hides some of the records that the request is to copy or to delete."""

    status, code = 409, TRANSACTION_OPEN


class PreviewOutdated(RequestProblem):
    """A group has left the offsets from which a request was to move it."""

    status, code = 409, "PREVIEW_OUTDATED"


class BodyTooLarge(RequestProblem):
    """The body is larger than allowed."""

    status, code, closes = 413, "BODY_TOO_LARGE", True


class BodyTooSlow(RequestProblem):
    """The rest of the body did not come in time."""

    status, code, closes = 408, "BODY_TOO_SLOW", True


class HeadTooLarge(RequestProblem):
    """The request line and headers are too large."""

    status, code, closes = 431, "HEADERS_TOO_LARGE", True


class HeadTooSlow(RequestProblem):
    """The headers did not come in time."""

    status, code, closes = 408, "HEADERS_TOO_SLOW", True


class UrlTooLong(RequestProblem):
    """The URL is too long."""

    status, code, closes = 414, "URL_TOO_LONG", True


class WrongVersion(RequestProblem):
    """The request's version of HTTP is neither 1.0 nor 1.1."""

    status, code, closes = 505, "HTTP_VERSION_NOT_SUPPORTED", True


class NotImplementedHere(RequestProblem):
    """The request uses a part of HTTP that this broker does not support."""

    status, code, closes = 501, "NOT_IMPLEMENTED", True


class MalformedRequest(RequestProblem):
    """The bytes are not a valid HTTP request."""

    code, closes = "MALFORMED_REQUEST", True


class UnsupportedMediaType(RequestProblem):
    """The call does not accept this type of body."""

    status, code = 415, "UNSUPPORTED_MEDIA_TYPE"


class NotAcceptable(RequestProblem):
    """The client accepts none of the types that this call can return."""

    status, code = 406, "NOT_ACCEPTABLE"


class SecretInUrl(RequestProblem):
    """The URL contains a password or a token."""

    code = "SECRET_IN_URL"


class AuthenticationOff(RequestProblem):
    """The broker runs without authentication, so there are no logins."""

    status, code = 409, "AUTHENTICATION_OFF"

    def __init__(self) -> None:
        super().__init__("authentication is off: start the broker with --authentication required")


class CrossSite(RequestProblem):
    """Another site's page has made the browser send this request."""

    status, code = 403, "CROSS_SITE"


class WrongHost(RequestProblem):
    """The request is for a host name that is not this broker's."""

    status, code = 421, "HOST_NOT_ALLOWED"


class ProtocolMismatch(RequestProblem):
    """The broker does not serve clients with the protocol number that the request names."""

    code = MISMATCH_CODE


class Fault(errors.LogMQError):
    """Wraps an error with details of the request: the input at fault, and how many records were already stored."""

    def __init__(self, cause: errors.LogMQError, field: str | None = None, stored: int | None = None) -> None:
        super().__init__(str(cause))
        self.cause = cause
        self.field = field
        self.stored = stored


class ReceiptsRefused(Fault):
    """Some acknowledgements of a request were refused. The first one, in `field`, decides the status and the code."""

    def __init__(self, field: str, refused: Sequence[tuple[str, errors.LogMQError]]) -> None:
        super().__init__(refused[0][1], field)
        self.refused = refused


class Rendered(Fault):
    """An error in the format of another API, for clients written for it."""

    def answer(self) -> Response:
        """The error in that format."""
        raise NotImplementedError


_TABLE: Mapping[type[errors.LogMQError], tuple[int, str]] = {
    errors.InvalidTopicName: (400, "INVALID_TOPIC"),
    errors.InvalidGroupName: (400, "INVALID_GROUP"),
    errors.InvalidSetting: (400, "INVALID_SETTING"),
    errors.InvalidPartitionCount: (400, "INVALID_PARTITIONS"),
    errors.UnknownTopic: (404, "UNKNOWN_TOPIC"),
    errors.UnknownPartition: (404, "UNKNOWN_PARTITION"),
    errors.UnknownGroup: (404, "UNKNOWN_GROUP"),
    errors.TopicExists: (409, "TOPIC_EXISTS"),
    errors.InternalTopic: (403, "INTERNAL_TOPIC"),
    errors.GroupHasMembers: (409, "GROUP_HAS_MEMBERS"),
    errors.GroupInUse: (409, "GROUP_IN_USE"),
    errors.UnknownQueue: (404, "UNKNOWN_QUEUE"),
    errors.TooManyQueues: (409, "TOO_MANY_QUEUES"),
    errors.InvalidJobHeader: (400, "INVALID_JOB_HEADER"),
    errors.InvalidJobId: (400, "INVALID_JOB_ID"),
    errors.InvalidJobRequest: (400, "INVALID_JOB_REQUEST"),
    errors.UnknownJob: (404, "UNKNOWN_JOB"),
    errors.LockLost: (409, "LOCK_LOST"),
    errors.JobFinished: (409, "JOB_FINISHED"),
    errors.JobOvertaken: (409, "JOB_OVERTAKEN"),
    errors.WrongJobState: (409, "WRONG_JOB_STATE"),
    errors.InvalidSchedule: (400, "INVALID_SCHEDULE"),
    errors.UnknownSchedule: (404, "UNKNOWN_SCHEDULE"),
    errors.ScheduleDeclared: (409, "SCHEDULE_DECLARED"),
    errors.TooManySchedules: (409, "TOO_MANY_SCHEDULES"),
    errors.MessageTooLarge: (413, "MESSAGE_TOO_LARGE"),
    errors.InvalidTimestamp: (400, "INVALID_TIMESTAMP"),
    errors.KeyMissing: (400, "KEY_MISSING"),
    errors.TooManyTopics: (403, "TOO_MANY_TOPICS"),
    errors.TooManyPartitions: (403, "TOO_MANY_PARTITIONS"),
    errors.InvalidQuota: (400, "INVALID_QUOTA"),
    errors.OffsetOutOfRange: (416, "OFFSET_OUT_OF_RANGE"),
    errors.Conflict: (412, "CONFLICT"),
    errors.NotAuthenticated: (401, "NOT_AUTHENTICATED"),
    errors.AuthenticationFailed: (401, "AUTHENTICATION_FAILED"),
    errors.InvalidUserName: (400, "INVALID_USER"),
    errors.InvalidPassword: (400, "INVALID_PASSWORD"),
    errors.UnknownUser: (404, "UNKNOWN_USER"),
    errors.UserExists: (409, "USER_EXISTS"),
    errors.TooManyUsers: (409, "TOO_MANY_USERS"),
    errors.LastSuperuser: (409, "LAST_SUPERUSER"),
    errors.InvalidTokenName: (400, "INVALID_TOKEN_NAME"),
    errors.UnknownToken: (404, "UNKNOWN_TOKEN"),
    errors.TokenExists: (409, "TOKEN_EXISTS"),
    errors.TooManyTokens: (409, "TOO_MANY_TOKENS"),
    errors.NotAuthorized: (403, "NOT_AUTHORIZED"),
    errors.InvalidRule: (400, "BAD_ACL"),
    errors.TooManyRules: (409, "TOO_MANY_ACLS"),
    errors.RulesNotEnforced: (409, "NOT_ENFORCED"),
    errors.RequestError: (400, "BAD_REQUEST"),
    errors.SeveralLeaders: (409, "SEVERAL_LEADERS"),
    errors.NotLeader: (503, "NOT_LEADER"),
    errors.Throttled: (429, "THROTTLED"),
    errors.TooManyLogins: (429, "TOO_MANY_LOGINS"),
    errors.DiskFull: (507, "DISK_FULL"),
    errors.RetriableError: (503, "UNAVAILABLE"),
    errors.ProducerError: (409, "PRODUCER_FENCED"),
    errors.Unavailable: (503, "UNAVAILABLE"),
    errors.Damaged: (500, "DAMAGED"),
    errors.UnreadableBatch: (500, "UNREADABLE_BATCH"),
    errors.LogMQError: (500, "ERROR"),
}
"""The entry of an error's closest class applies; `LogMQError` makes the table total."""

_FIELDS: Mapping[type[errors.LogMQError], str] = {
    errors.InvalidTopicName: "topic",
    errors.UnknownTopic: "topic",
    errors.TopicExists: "topic",
    errors.InternalTopic: "topic",
    errors.InvalidGroupName: "group",
    errors.UnknownGroup: "group",
    errors.GroupInUse: "group",
    errors.InvalidJobHeader: "headers",
    errors.InvalidPartitionCount: "partitions",
    errors.UnknownPartition: "partition",
    errors.OffsetOutOfRange: "offset",
    errors.UnreadableBatch: "offset",
    errors.KeyMissing: "key",
    errors.InvalidTimestamp: "timestamp_ms",
}


def field_of(error: errors.LogMQError) -> str | None:
    """The input at fault, as far as the error itself says it."""
    if isinstance(error, errors.InvalidSetting):
        return f"settings.{error.name}"
    return error.field if isinstance(error, errors.ValuesOnly | errors.InvalidSchedule) else _FIELDS.get(type(error))


def problem_of(error: errors.LogMQError, field: str | None = None) -> Problem:
    """The problem document for an error; `field` overrides the one that the error itself names."""
    if isinstance(error, ReceiptsRefused):
        problems = [(receipt, problem_of(cause)) for receipt, cause in error.refused]
        refused = [RefusedReceipt(receipt, problem.code, problem.detail) for receipt, problem in problems]
        return msgspec.structs.replace(problems[0][1], field=error.field, refused=refused)
    if isinstance(error, Fault):
        return msgspec.structs.replace(problem_of(error.cause, field or error.field), stored=error.stored)
    if isinstance(error, RequestProblem):
        return _problem(error.status, error.code, str(error), field or error.field)
    if isinstance(error, errors.RegistryError):
        return _problem(int(str(error.code)[:3]), registry.ErrorCode(error.code).name, str(error), None)
    status, code = next(_TABLE[kind] for kind in type(error).__mro__ if kind in _TABLE)
    detail = f"partition {error}" if isinstance(error, errors.Damaged) else str(error)
    problem = _problem(status, code, detail, field or field_of(error))
    if isinstance(error, errors.Conflict):
        return msgspec.structs.replace(problem, partition=error.partition, offset=error.offset)
    return problem


def problem_of_status(error: HTTPException) -> Problem:
    """The problem document for an error found by Starlette: an unknown path, or a method that it does not take."""
    code = {404: "NOT_FOUND", 405: "METHOD_NOT_ALLOWED"}.get(error.status_code, "BAD_REQUEST")
    detail = {
        404: "there is no endpoint at this path; see /docs or /openapi.json for the API",
        405: "this path does not support the method; the Allow header lists the supported ones",
    }.get(error.status_code, error.detail)
    return _problem(error.status_code, code, detail, None)


UNEXPECTED = Problem(
    "urn:logmq:error:unexpected",
    "Unexpected error",
    500,
    "UNEXPECTED",
    "the request failed unexpectedly; see the broker's log for details",
)


_TITLES = {"TOPIC_MADE_ANEW": "Topic recreated"}
"""Titles that differ from their code, which cannot change because programs match on it."""


def _problem(status: int, code: str, detail: str, field: str | None) -> Problem:
    words = code.lower().replace("_", "-")
    title = _TITLES.get(code) or words.replace("-", " ").capitalize()
    return Problem(f"urn:logmq:error:{words}", title, status, code, _sentence(detail), field)


def _sentence(text: str) -> str:
    """Capitalize a message, unless it begins with a name such as `orders/0`, which is case-sensitive."""
    return text[:1].upper() + text[1:] if text.partition(" ")[0].rstrip(",:;").isalpha() else text


def answer_problem(problem: Problem, headers: Mapping[str, str] | None = None, path: str = "") -> Response:
    """The problem as a response. At a `path` of the schema registry it has the format that its clients expect."""
    if registry.is_registry_path(path):
        known = registry.ErrorCode.__members__.get(problem.code)
        error = registry.ErrorAnswer(known or _REGISTRY_CODES.get(problem.status, problem.status), problem.detail)
        return Response(msgspec.json.encode(error), problem.status, headers, registry.MEDIA_TYPE)
    return Response(msgspec.json.encode(problem), problem.status, headers, MEDIA_TYPE)


def answer_error(error: errors.LogMQError, path: str = "") -> Response:
    """An error as a response."""
    if isinstance(error, Rendered):
        return error.answer()
    return answer_problem(problem_of(error), headers_of(error), path)


def headers_of(error: errors.LogMQError) -> dict[str, str]:
    """The headers of an error's response."""
    headers: dict[str, str] = {}
    cause = error.cause if isinstance(error, Fault) else error
    if isinstance(cause, errors.Throttled):
        headers["Retry-After"] = str(-(-cause.retry_after_ms // 1000))
    if isinstance(cause, errors.TooManyLogins):
        headers["Retry-After"] = str(_LOGINS_RETRY_AFTER_S)
    if isinstance(cause, RequestProblem):
        headers |= cause.headers
        if cause.closes:
            headers["Connection"] = "close"
    return headers


_REGISTRY_CODES = {403: 40301, 500: 50001}
_LOGINS_RETRY_AFTER_S = 60
_PATH = re.compile(r" - at `(?:key in )?\$?\.?([^`]*)`$")
_NAME = re.compile(r"(?:unknown|missing required) field `([^`]*)`")
_KINDS = {"Object contains unknown field": UnknownField, "Expected `object`": NotAnObject}
"""By the start of msgspec's message. Its errors have no fields, so `invalid_input` has to read their text."""


def invalid_input(error: msgspec.ValidationError) -> InvalidInput:
    """The error for an invalid body or query, with msgspec's message split into a sentence and the input at fault."""
    text = str(error)
    match, name = _PATH.search(text), _NAME.search(text)
    path = [match[1]] if match is not None else []
    field = ".".join(filter(None, [*path, *([name[1]] if name is not None else [])]))
    kind = next((kind for start, kind in _KINDS.items() if text.startswith(start)), InvalidInput)
    complaint = text if match is None else text[: match.start()]
    return kind(in_plain_words(complaint, field), field or None)
