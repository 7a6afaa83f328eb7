"""`logmq consume --decode`: Avro, Protobuf and others as JSON, decoded by the broker or with a local schema."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from logmq.cli.consuming.messages import header_pairs, values
from logmq.client.replies import Message
from logmq.remote.reading import HttpRecord, Messages, RawRecord, keys
from logmq.wire.http.records import DecodedAnswer

if TYPE_CHECKING:
    from logmq.config.payload_encoding import PayloadEncoding
    from logmq.payloads.decoder import Decoder

_AS_STORED = frozenset({None, "text", "binary"})
_REPORTED_MAX = 10
"""How many different decoding errors are printed; each message could have its own."""


class Decoding:
    """Replaces keys and values by readable text, and reports those that cannot be decoded."""

    def __init__(self, decoder: Decoder | None = None, encoding: PayloadEncoding | None = None) -> None:
        """Without a decoder the broker decodes. `encoding` is that of values, if it is known."""
        self.is_by_broker = decoder is None
        self._decoder = decoder
        self._encoding = encoding
        self._reported: set[str] = set()

    @property
    def has_failed(self) -> bool:
        """Whether a message could not be decoded."""
        return bool(self._reported)

    async def decode(self, messages: Messages) -> Messages:
        """The messages with decoded keys and values."""
        found = [each.decoded if isinstance(each, HttpRecord) else None for each in messages]
        if self._decoder is not None:
            found = await self._decode_locally(self._decoder, messages)
        for message, decoded in zip(messages, found, strict=True):
            if decoded is not None:
                self._report(message.offset, decoded.key_problem or decoded.value_problem)
        return [_readable(message, decoded) for message, decoded in zip(messages, found, strict=True)]

    async def _decode_locally(self, decoder: Decoder, messages: Messages) -> list[DecodedAnswer | None]:
        from logmq.config.payload_encoding import PayloadEncoding  # noqa: PLC0415 - only for --schema and --registry
        from logmq.records.records import BatchRecord as StoredRecord  # noqa: PLC0415

        stored = [
            StoredRecord(message.offset, 0, key, value, header_pairs(message))
            for message, key, value in zip(messages, keys(messages), values(messages), strict=True)
        ]
        auto = PayloadEncoding("auto")
        return [
            DecodedAnswer(
                key.value,
                value.value,
                key.encoding,
                value.encoding,
                key_problem=key.problem,
                value_problem=value.problem,
            )
            for key, value in await decoder.decode(stored, auto, self._encoding or auto)
        ]

    def _report(self, offset: int, problem: str | None) -> None:
        if problem is not None and problem not in self._reported and len(self._reported) < _REPORTED_MAX:
            self._reported.add(problem)
            click.echo(f"offset {offset} is printed as it is stored: {problem}", err=True)


def _readable(message: Message | RawRecord, decoded: DecodedAnswer | None) -> Message | RawRecord:
    if isinstance(message, HttpRecord) and message.is_plain:
        message = Message(message.offset, message.value or b"")
    if decoded is None:
        return message
    if isinstance(message, Message):
        return message._replace(payload=_field(message.payload, decoded.value_encoding, decoded.value) or b"")
    return msgspec.structs.replace(
        message,
        raw_key=_field(message.raw_key, decoded.key_encoding, decoded.key),
        value=_field(message.value, decoded.value_encoding, decoded.value),
    )


def _field(stored: bytes | None, encoding: str | None, value: msgspec.Raw) -> bytes | None:
    """What to print: the stored bytes if people can read them, or else the decoded value."""
    if stored is None or encoding in _AS_STORED or (encoding == "json" and not stored.startswith(b"\0")):
        return stored
    text = bytes(value)
    return msgspec.json.decode(text, type=str).encode() if text.startswith(b'"') else text


def decoding_of(requested: bool | None, schema: str | None, registry: str | None, form: str | None) -> Decoding | None:
    """How to decode; None to print what is stored. On a terminal the broker decodes. Raises: UsageError."""
    if schema is None and registry is None:
        on_terminal = form in {None, "text"} and sys.stdout.isatty()
        return Decoding() if requested or (requested is None and on_terminal) else None
    if requested is False:
        raise click.UsageError("--schema and --registry cannot be used with --no-decode")
    return _local_decoding(schema, registry)


def _local_decoding(schema: str | None, registry: str | None) -> Decoding:
    # Imported late: they are slow to import, and rarely needed.
    from logmq.config.kinds import SITE  # noqa: PLC0415
    from logmq.payloads.budget import UndecodablePayload  # noqa: PLC0415
    from logmq.payloads.decoder import Decoder  # noqa: PLC0415
    from logmq.payloads.schema_files import SchemaFiles  # noqa: PLC0415
    from logmq.runtime.clock import SYSTEM_CLOCK  # noqa: PLC0415

    try:
        address = None if registry is None else SITE.parse(registry)
    except ValueError:
        raise click.UsageError(f"{registry!r} is not a registry: use {SITE.allowed}") from None
    if "@" in (address or ""):
        raise click.UsageError(
            "other users of this machine can see a password on the command line; set schema_registry on the broker"
            " instead, and use --decode"
        )
    if schema is None:
        return Decoding(Decoder(SYSTEM_CLOCK, address, None, None))
    file, encoding = _schema_file(schema)
    try:
        SchemaFiles(file.parent).read(encoding)
    except UndecodablePayload as error:
        raise click.UsageError(str(error)) from None
    return Decoding(Decoder(SYSTEM_CLOCK, address, None, file.parent), encoding)


def _schema_file(text: str) -> tuple[Path, PayloadEncoding]:
    """Read `order.avsc`, `order.schema.json`, or `shop.desc:shop.Order` for a message type in a descriptor."""
    from logmq.config.payload_encoding import PayloadEncoding  # noqa: PLC0415
    from logmq.payloads.schema_files import SchemaFiles  # noqa: PLC0415

    file, colon, message = text.rpartition(":")
    if not colon or Path(text).exists():
        return Path(text), SchemaFiles(Path(text).parent).encoding_of(Path(text).name)
    return Path(file), PayloadEncoding("protobuf", Path(file).name, message)
