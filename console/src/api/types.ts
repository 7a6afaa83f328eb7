/**
 * The types of the HTTP API under the names that the console uses. They come from schemas.ts, which is generated from
 * the broker's OpenAPI document. Times are in milliseconds since 1970, sizes in bytes.
 */

import type { components } from "./schemas";

export type Schemas = components["schemas"];

export type Whoami = Schemas["WhoAnswer"];

/** The operations of access rules, which the API describes only as strings. */
export type Operation =
  | "read"
  | "write"
  | "create"
  | "delete"
  | "alter"
  | "describe"
  | "alter_configs"
  | "describe_configs"
  | "cluster_action"
  | "idempotent_write";

type Protocol = "text" | "kafka" | "http";
/** The keys of these counts, which the API describes only as maps. */
type Connections = Record<Protocol | "undecided" | "total" | "max", number>;

export type Broker = Schemas["BrokerAnswer"] & { connections: Connections };
export type BrokerSetting = Schemas["SettingLine"];
export type Backup = Schemas["BackupStatistics"];
export type Histogram = Schemas["Durations"];
export type Statistics = Schemas["StatisticsAnswer"] & { connections: Connections; requests: Record<Protocol, number> };
export type Cluster = Schemas["ClusterAnswer"];
export type ClusterLane = Schemas["ClusterLane"];
export type ClusterEvent = Schemas["ClusterEvent"];

export type Format = Schemas["Format"];
export type TopicRow = Schemas["TopicLine"];
export type Topic = Schemas["TopicAnswer"];
export type Partition = Schemas["PartitionAnswer"];
export type TopicSetting = Schemas["SettingAnswer"];
export type OpenTransaction = Schemas["OpenTransactionAnswer"];
export type OffsetUnit = Topic["offset_unit"];
export type Counted = Pick<Topic, "record_count" | "record_count_exact">;

/** A key, value or header: text if its bytes are UTF-8. */
export type Payload = Schemas["RecordAnswer"]["key"];
export type Header = Schemas["HeaderAnswer"];
export type DecodedPair = Schemas["DecodedAnswer"];
/** A stored record. Its value is a `Payload`, since the console never asks for values as JSON. */
export type StreamRecord = Schemas["RecordAnswer"] & { value: Payload };
/** What a stored record and the message of a schedule have in common. */
export type Message = Pick<StreamRecord, "key" | "value" | "headers" | "decoded">;
export type RecordPage = Omit<Schemas["RecordsAnswer"], "records"> & { records: StreamRecord[] };
export type NewRecord = Schemas["NewRecord"];
export type StoredAt = Schemas["Placed"];
export type SearchProgress = Required<Schemas["SearchProgress"]>;

export type GroupRow = Schemas["GroupLine"];
export type Group = Schemas["GroupAnswer"];
export type GroupMember = Schemas["MemberAnswer"];
export type GroupOffset = Schemas["OffsetAnswer"];
export type GroupSetting = Schemas["GroupSettingAnswer"];
export type OffsetMove = Schemas["Move"];
export type Lag = Pick<Group, "lag_records" | "lag_records_exact" | "lag_bytes">;

export type QueueRow = Schemas["QueueLine"];
export type Queue = Schemas["QueueAnswer"];
export type QueueWorker = Schemas["WorkerAnswer"];
export type QueueHistory = Schemas["HistoryAnswer"];
export type JobState = Schemas["JobAnswer"]["state"];
/** The states by which a queue counts and lists its jobs. */
export type ListedState = "ready" | "delayed" | "waiting" | "running" | "failed";
export type BusyKey = Schemas["KeyLine"];
export type Job = Omit<Schemas["JobAnswer"], "record"> & { record: StreamRecord | null };
export type Parent = Schemas["ParentAnswer"];
export type JobRecord = Schemas["JobRecord"];
export type JobPage = Omit<Schemas["JobPage"], "jobs"> & { jobs: Job[] };
