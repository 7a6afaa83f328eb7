"""Message types, and the values that they decode.

As in Protobuf's own JSON, enums are shown by name, times in ISO 8601, and fields that are always there even if they are
zero. The names of fields are those of the schema.
"""

import base64
import binascii
from collections.abc import Sequence
from typing import Any

from google.protobuf import descriptor_pb2, json_format, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message

from logmq.payloads.budget import VALUE_SIZE, DecodingBudget, UndecodablePayload, shown_number, shown_single
from logmq.payloads.framing import message_indexes
from logmq.payloads.plain import binary, readable
from logmq.payloads.protobuf.descriptors import name_in_pool, pool_of
from logmq.payloads.protobuf.fields import is_repeated

_MAIN = "logmq/schema.proto"
"""The name of a registered schema among its imports."""
_FIELD_SIZE = 2
"""The cost of each field of a type. Unset fields count too, because checking them takes time."""


class ProtobufMessage:
    """Decodes messages of one type."""

    encoding = "protobuf"

    def __init__(self, descriptor: Descriptor) -> None:
        self._name = str(descriptor.full_name)
        self._pool = descriptor.file.pool
        self._type = message_factory.GetMessageClass(descriptor)

    def type_of(self, _: bytes) -> str:
        """The full name of the message type."""
        return self._name

    def decode(self, data: bytes, budget: DecodingBudget) -> Any:
        """The fields of a message. Raises: UndecodablePayload."""
        try:
            message = self._type.FromString(data)
        except DecodeError:
            raise UndecodablePayload(f"it is not a message of the type {self._name}") from None
        if data and not message.ListFields():
            raise UndecodablePayload(f"it has no field of the type {self._name}, so it is of another one")
        return self._message(message, budget)

    def _message(self, message: Message, budget: DecodingBudget) -> Any:
        if message.DESCRIPTOR.full_name.startswith("google.protobuf."):
            try:
                return readable(json_format.MessageToDict(message, descriptor_pool=self._pool), budget)
            except TypeError, ValueError, json_format.Error:  # such as an Any of an unknown type: show its fields
                pass
        budget.enter()
        budget.spend(_FIELD_SIZE * len(message.DESCRIPTOR.fields))
        found = {
            field.name: self._field(field, getattr(message, field.name), budget)
            for field in message.DESCRIPTOR.fields
            if not field.has_presence or message.HasField(field.name)
        }
        budget.leave()
        return found

    def _field(self, field: FieldDescriptor, value: Any, budget: DecodingBudget) -> Any:
        budget.spend(len(field.name) + VALUE_SIZE)
        if not is_repeated(field):
            return self._value(field, value, budget)
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            kind = field.message_type.fields_by_name["value"]
            return {_map_key(key, budget): self._value(kind, value[key], budget) for key in value}
        return [self._value(field, each, budget) for each in value]

    def _value(self, field: FieldDescriptor, value: Any, budget: DecodingBudget) -> Any:
        budget.spend(VALUE_SIZE)
        if field.message_type is not None:
            return self._message(value, budget)
        if field.enum_type is not None:
            symbol = field.enum_type.values_by_number.get(value)
            value = value if symbol is None else symbol.name
        if isinstance(value, (str, bytes)):
            budget.spend(len(value))
            return value if isinstance(value, str) else binary(value)
        if field.type == FieldDescriptor.TYPE_FLOAT:
            return shown_single(value)
        return value if isinstance(value, bool) else shown_number(value)


def _map_key(key: Any, budget: DecodingBudget) -> str:
    text = str(key).lower() if isinstance(key, bool) else str(key)
    budget.spend(len(text))
    return text


class ProtobufFile:
    """Decodes what Confluent's serializers write: message indexes, then a message of the type to which they lead."""

    encoding = "protobuf"

    def __init__(self, text: str, referenced: Sequence[tuple[str, str]]) -> None:
        """The schema and the files that it imports, by path, each in base64. Raises: UndecodablePayload."""
        self._file = _registered(_MAIN, text)
        self._pool = pool_of([self._file, *[_registered(name, other) for name, other in referenced]])
        self._types: dict[str, ProtobufMessage] = {}

    def type_of(self, data: bytes) -> str:
        """The full name of the message type."""
        return self._name_at(message_indexes(data)[0])

    def decode(self, data: bytes, budget: DecodingBudget) -> Any:
        """The fields of a message. Raises: UndecodablePayload."""
        indexes, body = message_indexes(data)
        name = self._name_at(indexes)
        if name not in self._types:
            self._types[name] = ProtobufMessage(self._pool.FindMessageTypeByName(name_in_pool(name)))
        return self._types[name].decode(body, budget)

    def _name_at(self, indexes: Sequence[int]) -> str:
        names, types = [self._file.package] if self._file.package else [], self._file.message_type
        for index in indexes:
            if not 0 <= index < len(types):
                raise UndecodablePayload("its schema has no such message type")
            names.append(types[index].name)
            types = types[index].nested_type
        return ".".join(names)


def _registered(name: str, text: str) -> descriptor_pb2.FileDescriptorProto:
    try:
        file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text, validate=True))
    except binascii.Error, ValueError, DecodeError:
        raise UndecodablePayload(
            "the registry returns this Protobuf schema only as text, not as a descriptor"
        ) from None
    file.name = name
    return file


def message_in(data: bytes, name: str) -> ProtobufMessage:
    """The message type of this full name in a `FileDescriptorSet`, as protoc writes it. Raises: UndecodablePayload."""
    try:
        files = descriptor_pb2.FileDescriptorSet.FromString(data).file
    except DecodeError:
        files = []
    if not files:
        raise UndecodablePayload(
            "it is not a descriptor: make one with protoc --include_imports --descriptor_set_out=FILE"
        )
    pool = pool_of(files)
    try:
        return ProtobufMessage(pool.FindMessageTypeByName(name))
    except KeyError:
        known = [f"{file.package}.{each.name}".lstrip(".") for file in files for each in file.message_type]
        raise UndecodablePayload(f"it has no message type {name}, only {', '.join(known[:10])}") from None
