"""The .proto files that Confluent's serializers import without registering them."""

from collections.abc import Mapping

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto

_META_NUMBER = 1088
_META_OPTIONS = {"file": "File", "message": "Message", "field": "Field", "enum": "Enum", "enum_value": "EnumValue"}


def _field(name: str, number: int, declaration: str) -> FieldDescriptorProto:
    label, _, kind = declaration.rpartition(" ")
    field = FieldDescriptorProto(name=name, number=number, label=f"LABEL_{label.upper() or 'OPTIONAL'}")
    if kind.islower():
        field.type = f"TYPE_{kind.upper()}"
    else:
        field.type, field.type_name = "TYPE_MESSAGE", f".confluent.{kind}"
    return field


def _message(name: str, /, **fields: str) -> DescriptorProto:
    """The fields are numbered from 1."""
    return DescriptorProto(name=name, field=[_field(each, n, fields[each]) for n, each in enumerate(fields, 1)])


def _meta() -> FileDescriptorProto:
    file = FileDescriptorProto(
        name="confluent/meta.proto",
        package="confluent",
        syntax="proto3",
        dependency=["google/protobuf/descriptor.proto"],
        message_type=[
            # The parameters are a map in Confluent's file. A list has the same encoding, and keeps their order.
            _message("Meta", doc="string", params="repeated Parameter", tags="repeated string", rules="repeated Rule"),
            _message("Rule", name="string", doc="string", expr="string", sql="string"),
            _message("Parameter", key="string", value="string"),
        ],
    )
    for name, options in _META_OPTIONS.items():
        file.extension.append(_field(f"{name}_meta", _META_NUMBER, "Meta"))
        file.extension[-1].extendee = f".google.protobuf.{options}Options"
    return file


def _type_file(message: DescriptorProto) -> FileDescriptorProto:
    name = f"confluent/type/{message.name.lower()}.proto"
    return FileDescriptorProto(name=name, package="confluent.type", syntax="proto3", message_type=[message])


CONFLUENT_FILES: Mapping[str, FileDescriptorProto] = {
    file.name: file
    for file in (
        _meta(),
        _type_file(_message("Decimal", value="bytes", precision="uint32", scale="int32")),
        _type_file(_message("Variant", metadata="bytes", value="bytes")),
        FileDescriptorProto(  # the path that earlier Python clients use
            name="confluent/types/decimal.proto",
            syntax="proto3",
            dependency=["confluent/type/decimal.proto"],
            public_dependency=[0],
        ),
    )
}
