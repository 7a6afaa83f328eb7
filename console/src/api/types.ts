/** What the broker answers: the JSON of its HTTP API (docs/http.md). Times in milliseconds since 1970, sizes in bytes. */

/** Who asks: `method` says how that is known, null where nobody is asked. */
export interface Whoami {
  principal: string;
  method: "password" | "token" | "certificate" | "cookie" | null;
  expires_ms: number | null;
  /** What this user may do with the cluster. */
  operations: Operation[];
  creates_topics: boolean;
}

/** In the words of access rules. */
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

export interface Connections {
  text: number;
  kafka: number;
  http: number;
  undecided: number;
  total: number;
  max: number;
}

export interface Backup {
  url: string;
  state: "starting" | "ok" | "behind" | "failing" | "refused";
  error: string | null;
  lag_s: number;
}

export interface Broker {
  version: string;
  cluster_id: string;
  started_ms: number;
  data_dir: string;
  sync: string;
  address: string;
  ready: boolean;
  status: string;
  topic_count: number;
  partition_count: number;
  connections: Connections;
  disk: { free_bytes: number; total_bytes: number; log_size_bytes: number };
  recovery: Record<string, unknown>;
  /** Null for a broker on local files. */
  cluster: { lanes_led: number } | null;
  /** Null without a continuous backup. */
  backup: Backup | null;
}

/** Counts of observations at or below each bound; the last bound is no number but stands for all. */
export interface Histogram {
  count: number;
  sum: number;
  buckets: [number | string | null, number][];
}

export interface Statistics {
  time_ms: number;
  appended_records: number;
  appended_bytes: number;
  appends: number;
  read_bytes: number;
  reads: number;
  commits: number;
  sync_seconds: Histogram;
  commit_seconds: Histogram;
  waiting_bytes: number;
  connections: Connections;
  requests: { text: number; kafka: number; http: number };
  errors: number;
  log_size_bytes: number;
  disk_free_bytes: number;
}

export interface ClusterLane {
  lane: number;
  /** The incarnation that may commit. */
  leader: string;
  address: string | null;
  term: number;
  commits: number;
}

/** Something that happened to a broker, as the one that answers saw it. */
export interface ClusterEvent {
  time_ms: number;
  event: "joined" | "left" | "died" | "took_over";
  incarnation: string;
  address: string | null;
  lane_count: number;
  /** The dead broker whose lanes were taken. */
  of: string | null;
}

/** Brokers and lanes are the whole cluster's; the rest is told of the broker that answers. */
export interface Cluster {
  cluster_id: string;
  brokers: { incarnation: string; address: string; version: string; node_id: number | null; lane_count: number }[];
  lanes: ClusterLane[];
  lanes_led: number;
  commit_seconds: Histogram;
  put_seconds: Histogram;
  transaction_seconds: Histogram;
  transaction_retries: number;
  backlog: { append_calls: number; bytes: number; objects: number };
  objects: { count: number; collected: number; put_bytes: number; put_retries: number };
  checkpoint: { age_seconds: number; size_bytes: number; commits_since: number };
  /** The oldest first. */
  events: ClusterEvent[];
}

export interface BrokerSetting {
  name: string;
  value: string;
  default: string;
  flag: string;
  variable: string;
  meaning: string;
}

export type Format = "batch" | "plain";
export type OffsetUnit = "records" | "bytes";

/** The messages that readers see. */
export interface Counted {
  /** Null for plain topics, whose offsets count bytes. */
  record_count: number | null;
  /** Otherwise the count is an upper bound. */
  record_count_exact: boolean;
}

/** What a group has yet to read in batch topics and in plain topics; null where it has no such topic. */
export interface Lag {
  lag_records: number | null;
  lag_records_exact: boolean;
  lag_bytes: number | null;
}

/** Readers of the partition see nothing from its first offset on. */
export interface OpenTransaction {
  topic: string;
  partition: number;
  first_offset: number;
  producer_id: number;
  transactional_id: string | null;
  began_ms: number | null;
  age_ms: number | null;
  /** Null if no coordinator answers for it. */
  timeout_ms: number | null;
}

export interface TopicRow extends Counted {
  name: string;
  format: Format;
  internal: boolean;
  partition_count: number;
  size_bytes: number;
  offset_unit: OffsetUnit;
  /** Null for users who may not see its settings. */
  compacted: boolean | null;
  appended_records: number | null;
  appended_bytes: number;
}

export interface Partition extends Counted {
  partition: number;
  log_start_offset: number;
  /** Where readers stop; below the end of the log while a transaction is open. */
  last_stable_offset: number;
  log_end_offset: number;
  size_bytes: number;
  segment_count: number;
}

export interface TopicSetting {
  name: string;
  value: string;
  source: "topic" | "default";
  meaning: string;
}

export interface Topic extends Counted {
  name: string;
  topic_id: string;
  format: Format;
  internal: boolean;
  offset_unit: OffsetUnit;
  compacted: boolean | null;
  size_bytes: number;
  partitions: Partition[];
  open_transactions: OpenTransaction[];
  settings: TopicSetting[];
  /** What this user may do with it. */
  operations: Operation[];
}

/** Text where the bytes are UTF-8. */
export type Payload = string | { base64: string } | null;

export interface Header {
  name: string;
  value: Payload;
}

/** A record as it is read; the name `Record` is TypeScript's. */
export interface StreamRecord {
  partition: number;
  offset: number;
  timestamp_ms: number | null;
  key: Payload;
  value: Payload;
  headers: Header[];
  size_bytes: number;
  /** Key and value as their encodings say; only where that is more than what is stored. */
  decoded?: DecodedPair;
}

export interface DecodedPair {
  key: unknown;
  value: unknown;
  /** `avro`, `protobuf`, `json`, `text`, ... */
  key_encoding?: string;
  value_encoding?: string;
  /** The schema's name and place. */
  key_schema?: string;
  value_schema?: string;
  /** Why it could not be decoded. */
  key_problem?: string;
  value_problem?: string;
}

export interface RecordPage {
  records: StreamRecord[];
  log_start_offset: number;
  last_stable_offset: number;
  next_offset: number;
}

/** A record as it is given: any JSON is kept as its text. */
export interface NewRecord {
  key?: Payload;
  value: unknown;
  headers?: Header[];
  partition?: number;
}

export interface StoredAt {
  partition: number;
  offset: number;
}

export interface SearchProgress {
  partition: number;
  offset: number;
  end_offset: number;
  scanned_records: number;
  scanned_bytes: number;
  /** Those that could not be decoded, and were searched as they are stored. */
  undecoded_records: number;
}

export interface GroupRow extends Lag {
  group: string;
  type: "classic" | "consumer" | "share";
  state: string;
  member_count: number;
  topic_count: number;
}

export interface GroupMember {
  member_id: string;
  client_id: string;
  client_host: string;
  instance_id: string | null;
  partitions: { topic: string; partition: number }[];
}

/** A partition that the group reads; without an offset as long as none was committed. */
export interface GroupOffset extends Lag {
  topic: string;
  partition: number;
  offset: number | null;
  metadata: string;
  committed_ms: number | null;
  log_start_offset: number;
  last_stable_offset: number;
  member_id: string | null;
}

export interface Group extends Lag {
  group: string;
  type: "classic" | "consumer" | "share";
  state: string;
  protocol: string | null;
  generation: number;
  coordinator: string;
  members: GroupMember[];
  offsets: GroupOffset[];
  open_transactions: OpenTransaction[];
  /** Why committed offsets may be missing. */
  damage: string | null;
  /** What this user may do with it. */
  operations: Operation[];
}

export interface OffsetMove {
  topic: string;
  partition: number;
  from: number | null;
  to: number;
}

export interface GroupSetting extends Omit<TopicSetting, "source"> {
  source: "group" | "default";
}

export type JobState = "ready" | "delayed" | "running" | "dead";

/** A queue with the number of its jobs in each state. */
export interface QueueRow extends Record<JobState, number> {
  group: string;
  topic: string;
  oldest_ready_ms: number | null;
  dead_letter_topic: string | null;
  worker_count: number;
  problems: string[];
}

export interface QueueWorker {
  name: string;
  running: number;
  /** When it took the oldest of its running jobs. */
  since_ms: number | null;
}

export interface Queue extends QueueRow {
  partitions: { partition: number }[];
  workers: QueueWorker[];
}

export interface Job {
  id: string;
  state: JobState;
  attempts: number;
  /** When it became ready, is due, started or died. */
  time_ms: number | null;
  error: string | null;
  worker: string | null;
  lock_expires_ms: number | null;
  /** Null if its message can no longer be read. */
  record: StreamRecord | null;
}

export interface JobPage {
  jobs: Job[];
  next: string | null;
}
