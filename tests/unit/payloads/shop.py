"""A compiled .proto file, as protoc and the serializers make it, and messages of its types.

syntax = "proto3"; package shop;
message Other {}
message Order {
  message Line { string sku = 1; int32 count = 2; }
  enum State { NEW = 0; PAID = 1; }
  int64 id = 1;  repeated Line lines = 2;  State state = 3;  google.protobuf.Timestamp at = 4;
  map<string, double> prices = 5;  bytes raw = 6;  optional string note = 7;  google.protobuf.Any any = 8;
}
"""

import base64
from typing import Any

from google.protobuf import any_pb2, descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

SHOP = text_format.Parse(
    """
    name: "shop.proto" package: "shop" syntax: "proto3"
    dependency: "google/protobuf/timestamp.proto" dependency: "google/protobuf/any.proto"
    message_type { name: "Other" }
    message_type {
      name: "Order"
      field { name: "id" number: 1 type: TYPE_INT64 label: LABEL_OPTIONAL }
      field { name: "lines" number: 2 type: TYPE_MESSAGE type_name: ".shop.Order.Line" label: LABEL_REPEATED }
      field { name: "state" number: 3 type: TYPE_ENUM type_name: ".shop.Order.State" label: LABEL_OPTIONAL }
      field { name: "at" number: 4 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" label: LABEL_OPTIONAL }
      field { name: "prices" number: 5 type: TYPE_MESSAGE type_name: ".shop.Order.PricesEntry" label: LABEL_REPEATED }
      field { name: "raw" number: 6 type: TYPE_BYTES label: LABEL_OPTIONAL }
      field { name: "note" number: 7 type: TYPE_STRING label: LABEL_OPTIONAL proto3_optional: true oneof_index: 0 }
      field { name: "any" number: 8 type: TYPE_MESSAGE type_name: ".google.protobuf.Any" label: LABEL_OPTIONAL }
      oneof_decl { name: "_note" }
      nested_type {
        name: "Line"
        field { name: "sku" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
        field { name: "count" number: 2 type: TYPE_INT32 label: LABEL_OPTIONAL }
      }
      nested_type {
        name: "PricesEntry" options { map_entry: true }
        field { name: "key" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
        field { name: "value" number: 2 type: TYPE_DOUBLE label: LABEL_OPTIONAL }
      }
      enum_type { name: "State" value { name: "NEW" number: 0 } value { name: "PAID" number: 1 } }
    }
    """,
    descriptor_pb2.FileDescriptorProto(),
)


def message(name: str, **fields: Any) -> bytes:
    """A message of one of these types."""
    pool = descriptor_pool.Default()
    for file in (timestamp_pb2.DESCRIPTOR.serialized_pb, any_pb2.DESCRIPTOR.serialized_pb, SHOP.SerializeToString()):
        pool.AddSerializedFile(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))(**fields).SerializeToString()


def in_registry(file: Any) -> str:
    """A file as the registry returns it."""
    return base64.b64encode(file.SerializeToString()).decode()


def descriptor_file(*files: Any) -> bytes:
    """What `protoc --descriptor_set_out` writes."""
    return descriptor_pb2.FileDescriptorSet(file=files).SerializeToString()
