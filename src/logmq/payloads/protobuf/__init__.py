"""Decodes Protobuf with compiled schemas (file descriptors). Its optional library is imported on first use."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from logmq.payloads.budget import MissingPackages

if TYPE_CHECKING:
    from logmq.payloads.protobuf.schema import ProtobufFile, ProtobufMessage


def parse_registered(text: str, referenced: Sequence[tuple[str, str]]) -> ProtobufFile:
    """Parse a registry's schema and its imports, given by path. Each is in base64. Raises: UndecodablePayload."""
    _check_library()
    from logmq.payloads.protobuf.schema import ProtobufFile  # noqa: PLC0415

    return ProtobufFile(text, referenced)


def parse_descriptor(data: bytes, message: str) -> ProtobufMessage:
    """Find a message type by its full name in a descriptor set from protoc. Raises: UndecodablePayload."""
    _check_library()
    from logmq.payloads.protobuf.schema import message_in  # noqa: PLC0415

    return message_in(data, message)


def _check_library() -> None:
    try:
        import google.protobuf  # noqa: F401, PLC0415
    except ImportError:
        raise MissingPackages("Protobuf") from None
