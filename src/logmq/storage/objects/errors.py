"""Turning errors of an object store into sentences that say what to do.

The client's error text contains the server's XML and a dump of its error, of which the code matters. Codes:
https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html, and their equivalents in Azure.
"""

import errno
import html
import re
from collections.abc import Sequence

from logmq.storage.objects.contract import ServiceRefused, ServiceTimeout, StoreFull

_CODE = re.compile(r"<Code>([\w.]+)</Code>")
_MESSAGE = re.compile(r"<Message>([^<]{1,500})")
_SYSTEM_WORDS = re.compile(r'message: "([^"]+)"')
_STATUS = re.compile(r"status code: ((\d{3})[\w ]*)")
_ORIGIN = re.compile(r"Error performing [A-Z]+ (\w+://)(?:[^/@\s]*@)?([^/\s]+)")
_REFUSING_STATUS = re.compile("401 Unauthorized|403 Forbidden")
_NOT_FOUND = "404 Not Found"
_MISSING_CODES = ("NoSuchKey", "BlobNotFound")
"""S3 and Google use the first, Azure the second."""
_FULL_CODES = (
    "InsufficientCapacity",
    "ObjectQuotaExceeded",
    "QuotaExceeded",
    "XMinioAdminBucketQuotaExceeded",
    "XMinioStorageFull",
)
"""The error codes of Ceph, NooBaa and MinIO. Amazon has no quotas."""
_FULL_STATUS = "507"
_DUMP = "\n\nDebug source"

NOT_FROM_STORE = "the answer may not be the object store's: check the endpoint, and any proxy in front of the store"
_NO_BUCKET = "there is no such bucket: create it, or correct the address"
_DENIED = "access denied: the credentials need permission to read, write, list and delete objects"
_EXPIRED = "the credentials have expired: restart the broker with new ones"
_UNKNOWN_KEY = "these credentials are not known there: check AWS_ACCESS_KEY_ID and AWS_ENDPOINT, or their equivalents"
_WRONG_SECRET = "the secret does not belong to the key: check AWS_SECRET_ACCESS_KEY, or its equivalent"
_WRONG_REGION = "the bucket is in another region: set AWS_REGION"
_NO_CREDENTIALS = (
    "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or run where the machine has a role"
)
_ARCHIVED = "the object has been archived: restore it, and exclude LogMQ's path from the bucket's lifecycle rules"
_FULL = "the bucket is full or at its quota: raise the quota, or free space"
_REFUSALS = {
    **dict.fromkeys(_FULL_CODES, _FULL),
    "AccessDenied": _DENIED,
    "AuthenticationFailed": _WRONG_SECRET,
    "AuthorizationHeaderMalformed": _WRONG_REGION,
    "AuthorizationPermissionMismatch": _DENIED,
    "BlobArchived": _ARCHIVED,
    "ContainerNotFound": _NO_BUCKET,
    "ExpiredToken": _EXPIRED,
    "InvalidAccessKeyId": _UNKNOWN_KEY,
    "InvalidBucketName": "that is not the name of a bucket: write s3://bucket/path",
    "InvalidObjectState": _ARCHIVED,
    "InvalidToken": _EXPIRED,
    "NoSuchBucket": _NO_BUCKET,
    "PermanentRedirect": _WRONG_REGION,
    "RequestTimeTooSkewed": "this machine's clock is wrong by minutes: set it (NTP)",
    "SignatureDoesNotMatch": _WRONG_SECRET,
}
_ADVICE = {
    **_REFUSALS,
    # SeaweedFS has no other code for a bucket at its quota.
    "InternalError": "the object store reports an internal error: see its log, and check its free space and any quota",
    # Only for listings; a read reports a missing object.
    "NoSuchKey": "the bucket is taken for an object: remove the bucket's name, and any other path, from the endpoint",
    "SlowDown": "the object store is throttling requests: retrying with backoff",
}
_SIGNS = {
    "169.254.169.254": _NO_CREDENTIALS,  # where cloud machines get their credentials; used if none are set
    "incorrectly configured region": _WRONG_REGION,
    "Header missing from response": NOT_FROM_STORE,
    "non-partial response": NOT_FROM_STORE,
    "invalid list response": NOT_FROM_STORE,
}
_STATUS_ADVICE = {
    "400": "check the endpoint, and whether it needs https://",
    "413": "raise the limit on the size of requests in the proxy, such as nginx's client_max_body_size",
    _FULL_STATUS: _FULL,
}
_CONNECTION_FAILURES = {
    "dns error": "the host name of {origin} cannot be resolved: check the endpoint and the region",
    "InvalidCertificate": (
        "the TLS certificate of {origin} is not accepted: check its host name and its dates, and set SSL_CERT_FILE to"
        " the certificate of a private authority"
    ),
    "InvalidContentType": "{origin} does not speak TLS: check the port, or write http:// in the endpoint",
    "AlertReceived": "{origin} has refused the TLS handshake: check the endpoint's host name and port",
}
"""By the names in the client's dump, as it has no codes for them."""


def explain(error: BaseException) -> str:
    """A sentence with advice, and the error code in brackets."""
    text = str(error).partition(_DUMP)[0]
    if (code := code_of(error)) is not None:
        advice = _ADVICE.get(code, "the object store refuses this")
        message = _MESSAGE.search(text)
        if message is None or (code in _ADVICE and advice != _DENIED):  # only the store knows which right is missing
            return f"{advice} ({code})"
        return f"{advice} ({code}: {' '.join(html.unescape(message[1]).split())!r})"
    for sign, advice in _SIGNS.items():
        if sign in text:
            return advice
    if status := _STATUS.search(text):
        advice = _STATUS_ADVICE.get(status[2], "check the endpoint and any proxy")
        return f"the answer is {status[1]}, without the object store's error code: {advice}"
    if is_unanswered(error):
        return _explain_connection(str(error))

    first_line = text.partition("\n")[0].strip()
    if is_unlistable(error):
        return f"another tool has left an object whose name cannot be listed: delete it ({first_line})"
    return first_line


def _explain_connection(text: str) -> str:
    found = _ORIGIN.search(text)
    origin = "the endpoint" if found is None else found[1] + found[2]
    for sign, advice in _CONNECTION_FAILURES.items():
        if sign in text:
            return advice.format(origin=origin)

    if words := _SYSTEM_WORDS.search(text):
        cause = words[1]
    elif "TimedOut" in text:
        cause = "no answer in time"
    else:
        cause = "the connection ended without a complete HTTP response"
    return f"the object store does not answer ({cause}): check that it runs at {origin}, with this scheme and port"


def code_of(error: BaseException) -> str | None:
    """The store's code for an error. An answer without one may have come from a proxy."""
    code = _CODE.search(str(error))
    return None if code is None else code[1]


def may_need_checksum(error: BaseException) -> bool:
    """Whether a write was refused as S3 refuses one without a checksum in a bucket with Object Lock."""
    return code_of(error) in {"InvalidRequest", "MissingContentMD5"}


def is_missing_object(error: BaseException) -> bool:
    """Whether the store itself says that an object is missing. The client reports every 404 as a missing file."""
    return code_of(error) in _MISSING_CODES


def is_not_found(error: BaseException) -> bool:
    """Whether the status is 404, whoever sent it: the store, a proxy, or the service that issues credentials."""
    return isinstance(error, FileNotFoundError) or _NOT_FOUND in str(error)


def is_unanswered(error: BaseException) -> bool:
    """Whether the connection failed before a whole answer had arrived."""
    return "HTTP error" in str(error).partition("\n")[0]


def is_unlistable(error: BaseException) -> bool:
    """Whether a listing has arrived with a name that the client does not accept, such as one with a double slash."""
    return "invalid path" in str(error).partition("\n")[0]


def failure_of(error: BaseException, message: str) -> ServiceTimeout:
    """The exception for a failed request: ServiceRefused if the credentials, the bucket or permissions are at fault."""
    if _is_full(error):
        return StoreFull(message)
    is_known_refusal = code_of(error) in _REFUSALS
    is_forbidden = isinstance(error, PermissionError | NotADirectoryError) or _REFUSING_STATUS.search(str(error))
    return ServiceRefused(message) if is_known_refusal or is_forbidden else ServiceTimeout(message)


def _is_full(error: BaseException) -> bool:
    if isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}:
        return True
    status = _STATUS.search(str(error))
    return code_of(error) in _FULL_CODES or (status is not None and status[2] == _FULL_STATUS)


def deleting(names: Sequence[str]) -> str:
    """What a request to delete these objects is called in its error."""
    others = f" and {len(names) - 1:,} more objects" if len(names) > 1 else ""
    return f"deleting {''.join(names[:1])}{others}"


def is_past_end(error: BaseException) -> bool:
    """Whether a range was refused because the object ends before it, as one that was cut off does."""
    return "416 Range Not Satisfiable" in str(error)
