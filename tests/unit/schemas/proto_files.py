"""Sample .proto files."""

WRITTEN = r"""// Orders
syntax = 'proto3';
import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
package shop;
option java_package = "com.shop" ".v1";
enum State { NEW = 0; PAID = 0x2; SENT = 01; }
message Order {
  message Line { string sku = 1; }
  oneof payer { string user = 5; int64 firm = 4; }
  repeated Line lines = 3 /* anywhere */ [deprecated = true, (confluent.field_meta).tags = ["PII", "a\"\x41"]];
  map<string, State> states = 2;
  optional google.protobuf.Timestamp at = 1;
  reserved 9 to max, 7;
}
service Shop { rpc Watch (Order) returns (stream Order); }
"""
PROTO2 = r"""syntax = "proto2";
message A {
  required bytes raw = 1 [default = "\377\0"];
  optional string name = 2 [json_name = "n", default = "é"];
  repeated group Part = 3 { optional sint32 n = 1 [default = -0x10]; }
  extensions 100 to 199;
  enum E { option allow_alias = true; reserved -5 to -1; reserved "OLD"; X = 1; Y = 1; }
}
extend A { optional A.E more = 100; }
"""
