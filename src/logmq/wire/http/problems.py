"""The body of an error response: a problem document (RFC 9457)."""

from msgspec import Struct

NOT_SERVING_HEADER = "LogMQ-Not-Serving"
"""In the refusal of a broker that stands by or waits. Whatever the code is, it has not looked at the request."""


class RefusedReceipt(Struct, frozen=True):
    """A job whose acknowledgement had no effect."""

    receipt: str
    code: str
    detail: str


class Problem(Struct, frozen=True, omit_defaults=True):
    """A problem document."""

    type: str
    title: str
    status: int
    code: str
    detail: str
    field: str | None = None
    stored: int | None = None
    """How many records of the request were stored before the error."""
    refused: list[RefusedReceipt] | None = None
    """The receipts that were refused; the others of the request took effect."""
    partition: int | None = None
    """With a conflict: the partition of the key, or the one whose end was checked."""
    offset: int | None = None
    """With a conflict: the offset of the key's newest record if it has one, or the end of the partition."""
