/** Every call of the HTTP API that the console makes. */

import { withoutRepetition } from "../logic/decoded";
import { call, LOGIN, query, segment } from "./client";
import type {
  Broker,
  Cluster,
  Group,
  NewRecord,
  OffsetMove,
  RecordPage,
  Schemas,
  Statistics,
  StoredAt,
  StreamRecord,
  Topic,
  Whoami,
} from "./types";

/** Topics or groups that one answer may hold. */
const PAGE_LENGTH = 10_000;

export const getWhoami = (signal?: AbortSignal) => call<Whoami>("/whoami", signal ? { signal } : {});

export const postLogin = (login: Schemas["NewLogin"]) =>
  call<Whoami>(LOGIN, { method: "POST", body: login });

export const postLogout = () => call<void>("/logout", { method: "POST" });

export const getBroker = (signal?: AbortSignal) => call<Broker>("/broker", signal ? { signal } : {});

export const getStatistics = (signal: AbortSignal) => call<Statistics>("/broker/statistics", { signal });

export const getCluster = (signal: AbortSignal) => call<Cluster>("/cluster", { signal });

export const getSettings = async (signal: AbortSignal) =>
  (await call<Schemas["SettingsAnswer"]>("/broker/settings", { signal })).settings;

export type TopicList = Schemas["TopicPage"];

/** The topics whose names contain `search`, with the roles of those that exist only for jobs. */
export const getTopics = (search: string, internal: boolean, signal: AbortSignal) =>
  call<TopicList>(`/topics${query({ search, internal, roles: true, limit: PAGE_LENGTH })}`, { signal });

export const getTopic = (topic: string, signal: AbortSignal) => call<Topic>(`/topics/${segment(topic)}`, { signal });

export type NewTopic = Schemas["NewTopic"];

export const createTopic = (topic: NewTopic) => call<Topic>("/topics", { method: "POST", body: topic });

export const changeTopic = (topic: string, change: Schemas["TopicChange"]) =>
  call<Topic>(`/topics/${segment(topic)}`, { method: "PATCH", body: change });

/** Keeps a URL below the 8 KiB that proxies usually accept. */
const ENDS_PER_REQUEST = 200;

/** The offsets of a partition that readers do not see yet, because of an open transaction. */
export const hiddenIn = (partition: Topic["partitions"][number]) => partition.log_end_offset - partition.last_stable_offset;

/** Deletes the messages that the topic had when it was described. */
export async function emptyTopic({ name, created_ms, partitions }: Topic): Promise<void> {
  // The partitions with open transactions come first, so that a refusal finds nothing deleted.
  const ends = partitions.toSorted((one, other) => hiddenIn(other) - hiddenIn(one)).map((each) => `${each.partition}:${each.log_end_offset}`);
  for (let start = 0; start < ends.length; start += ENDS_PER_REQUEST) {
    const before = ends.slice(start, start + ENDS_PER_REQUEST).join();
    await call<void>(`/topics/${segment(name)}/records${query({ before, created_ms })}`, { method: "DELETE" });
  }
}

export const deleteTopic = (topic: string) => call<void>(`/topics/${segment(topic)}`, { method: "DELETE" });

export interface Range {
  partition: number;
  offset: string;
  count: number;
}

/** The path of a range of records; also what the curl line shows. */
export const recordsPath = (topic: string, range: Range) => `/topics/${segment(topic)}/records${query({ ...range })}`;

export const getRecords = async (topic: string, range: Range, signal: AbortSignal): Promise<RecordPage> => {
  const page = await call<RecordPage>(`${recordsPath(topic, range)}&decode=true`, { signal });
  return { ...page, records: page.records.map(withoutRepetition) };
};

/** The newest message with a key. */
export const getNewest = async (topic: string, key: string) =>
  withoutRepetition(await call<StreamRecord>(`/topics/${segment(topic)}/keys/${segment(key)}?decode=true`));

export const historyPath = (topic: string, key: string) => `/topics/${segment(topic)}/keys/${segment(key)}/records`;

/** Some messages with a key, oldest first, and where the next ones begin. */
export const getHistory = async (topic: string, key: string, cursor: string | null, count: number, signal: AbortSignal) => {
  const path = `${historyPath(topic, key)}${query({ cursor, count, decode: true })}`;
  const page = await call<{ records: StreamRecord[]; next_cursor: string | null }>(path, { signal });
  return { ...page, records: page.records.map(withoutRepetition) };
};

export const valuePath = (topic: string, at: StoredAt) =>
  `/topics/${segment(topic)}/records/${at.offset}${query({ partition: at.partition })}`;

export const produce = async (topic: string, records: NewRecord[]) =>
  (await call<Schemas["ProducedAnswer"]>(`/topics/${segment(topic)}/records`, { method: "POST", body: { records } })).offsets;

/** All groups, or those that read a topic with their lag in it. */
export const getGroups = async (signal: AbortSignal, topic?: string) =>
  (await call<Schemas["GroupPage"]>(`/groups${query({ topic, limit: PAGE_LENGTH })}`, { signal })).groups;

export const getGroup = (group: string, signal: AbortSignal) => call<Group>(`/groups/${segment(group)}`, { signal });

/** Where a reset would move a group now. Nothing is changed. */
export const previewReset = async (group: string, reset: Schemas["Reset"]) =>
  (await call<Schemas["ResetAnswer"]>(`/groups/${segment(group)}/reset`, { method: "POST", body: { ...reset, dry_run: true } })).offsets;

/** The broker refuses the moves if the group is no longer where they begin. */
export const setOffsets = (group: string, moves: OffsetMove[]) =>
  call<unknown>(`/groups/${segment(group)}/offsets`, { method: "PUT", body: { offsets: moves.map(({ to, ...rest }) => ({ ...rest, offset: to })) } });

export const deleteGroup = (group: string) => call<void>(`/groups/${segment(group)}`, { method: "DELETE" });
