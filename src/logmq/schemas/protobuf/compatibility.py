"""Whether one Protobuf schema can read what another wrote. Fields are matched by number; their names do not matter.

The verdicts are Confluent's, which follow "Updating A Message Type" in Protobuf's language guide.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from logmq.schemas.protobuf import tree
from logmq.schemas.values import Problem

_ENCODINGS = {
    **dict.fromkeys(("int32", "int64", "uint32", "uint64", "bool", "enum"), "varint"),
    **dict.fromkeys(("sint32", "sint64"), "zigzag"),
    **dict.fromkeys(("string", "bytes"), "bytes"),
    **dict.fromkeys(("fixed32", "sfixed32"), "fixed32"),
    **dict.fromkeys(("fixed64", "sfixed64"), "fixed64"),
    "float": "float",
    "double": "double",
}
"""A scalar type can read the others that have the same encoding."""


class _Type(NamedTuple):
    local_name: str
    """The full name without the package."""
    declaration: object


def problems(
    reader: tree.File, reader_files: Iterable[tree.File], writer: tree.File, writer_files: Iterable[tree.File]
) -> Iterator[Problem]:
    """Why `reader` cannot read all that was written with `writer`. Each comes with all its files, normalized."""
    if reader.package != writer.package:
        reason = f"the reader's package is '{reader.package}', but the writer's is '{writer.package}'"
        yield Problem("PACKAGE_CHANGED", "", reason)
    comparison = _Comparison(_types(reader_files), _types(writer_files))
    known = dict(tree.declarations(reader, ""))
    for name, written in tree.declarations(writer, ""):
        if not isinstance(written, tree.Message):
            continue
        if isinstance(read := known.get(name), tree.Message):
            yield from comparison.messages(name, read, written)
        else:
            yield Problem("MESSAGE_REMOVED", name, "the reader lacks this message type")


def _types(files: Iterable[tree.File]) -> dict[str, _Type]:
    return {
        f".{tree.joined(file.package, name)}": _Type(name, declaration)
        for file in files
        for name, declaration in tree.declarations(file, "")
    }


class _Comparison:
    def __init__(self, reader_types: dict[str, _Type], writer_types: dict[str, _Type]) -> None:
        self._reader_types = reader_types
        self._writer_types = writer_types
        self._compared: set[tuple[int, int]] = set()

    def messages(self, name: str, reader: tree.Message, writer: tree.Message) -> Iterator[Problem]:
        pending = [(name, reader, writer)]
        while pending:
            name, reader, writer = pending.pop()
            if (id(reader), id(writer)) in self._compared:
                continue
            self._compared.add((id(reader), id(writer)))
            yield from _required_fields(name, reader, writer)
            yield from _oneofs(name, reader, writer)
            written = {field.number: field for field in writer.all_fields}
            for field in reader.all_fields:
                if (other := written.get(field.number)) is None:
                    continue
                if (problem := self._fields(f"{name}.{field.name}", field, other)) is not None:
                    yield problem
                elif (read := self._reader_types.get(field.type)) and isinstance(read.declaration, tree.Message):
                    inner = self._writer_types[other.type].declaration
                    assert isinstance(inner, tree.Message)
                    pending.append((read.local_name, read.declaration, inner))

    def _fields(self, place: str, reader: tree.Field, writer: tree.Field) -> Problem | None:
        read, written = _kind(reader, self._reader_types), _kind(writer, self._writer_types)
        if bool(reader.key_type) != bool(writer.key_type) or (read in _ENCODINGS) != (written in _ENCODINGS):
            rule = "FIELD_KIND_CHANGED"
        elif any(
            _ENCODINGS.get(a) != _ENCODINGS.get(b) for a, b in ((read, written), (reader.key_type, writer.key_type))
        ):
            rule = "FIELD_SCALAR_KIND_CHANGED"
        elif read not in _ENCODINGS and read != written:
            rule = "FIELD_NAMED_TYPE_CHANGED"
        elif _ENCODINGS.get(read, "bytes") != "bytes" and len({reader.label, writer.label} - {""}) > 1:
            rule = "FIELD_NUMERIC_LABEL_CHANGED"
        else:
            return None
        reason = (
            f"field {reader.number} is {_described(reader)} for the reader, but {_described(writer)} for the writer"
        )
        return Problem(rule, place, reason)


def _kind(field: tree.Field, types: dict[str, _Type]) -> str:
    """A scalar type, "enum", or words that are equal for messages which differ at most in their package."""
    if field.type in tree.SCALARS:
        return field.type
    name, declaration = types[field.type]
    return "enum" if isinstance(declaration, tree.Enum) else f"{'group' if field.group else 'message'} {name}"


def _described(field: tree.Field) -> str:
    kind = field.type.removeprefix(".")
    return f"map<{field.key_type}, {kind}>" if field.key_type else f"{field.label} {kind}".lstrip()


def _required_fields(name: str, reader: tree.Message, writer: tree.Message) -> Iterator[Problem]:
    for rule, owner, other, reason in (
        ("REQUIRED_FIELD_ADDED", reader, writer, "the reader requires field {}, which the writer lacks"),
        ("REQUIRED_FIELD_REMOVED", writer, reader, "the writer requires field {}, which the reader lacks"),
    ):
        numbers = {field.number for field in other.all_fields}
        for field in owner.fields:
            if field.label == "required" and field.number not in numbers:
                yield Problem(rule, f"{name}.{field.name}", reason.format(field.number))


def _oneofs(name: str, reader: tree.Message, writer: tree.Message) -> Iterator[Problem]:
    # The writer sets at most one field of each oneof, and any of its other fields.
    alternatives = {field.number: oneof.name for oneof in writer.oneofs for field in oneof.fields}
    independent = {field.number for field in writer.fields}
    for oneof in reader.oneofs:
        moved_count = sum(field.number in independent for field in oneof.fields)
        joined = {alternatives[field.number] for field in oneof.fields if field.number in alternatives}
        if moved_count + len(joined) > 1:
            rule = "MULTIPLE_FIELDS_MOVED_TO_ONEOF" if moved_count > 1 else "FIELD_MOVED_TO_EXISTING_ONEOF"
            yield Problem(rule, f"{name}.{oneof.name}", "the writer may set several fields of the reader's oneof")
    numbers, names = {field.number for field in reader.all_fields}, {oneof.name for oneof in reader.oneofs}
    for oneof in writer.oneofs:
        lost = [field for field in oneof.fields if field.number not in numbers]
        if oneof.name in names or len(lost) < len(oneof.fields):  # a oneof may be removed as a whole
            for field in lost:
                reason = f"the reader lacks field {field.number} of the writer's oneof {oneof.name}"
                yield Problem("ONEOF_FIELD_REMOVED", f"{name}.{field.name}", reason)
