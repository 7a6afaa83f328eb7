/** What is shown of a topic's messages; it stands in the address, so that it can be passed on. */

import type { Topic } from "../../api/types";

export interface View {
  /** `latest`, `earliest`, `live`, an offset or a time as it was typed. */
  from: string;
  /** A partition, or empty if none was chosen. See `partitionOf`. */
  partition: string;
  search: string;
  /** The parts of a message that are searched. */
  parts: readonly string[];
  /** Instead of a text, a condition on a field of JSON values. */
  where: string;
  /** The key whose history is shown instead of all the above, or empty. */
  key: string;
}

export const PARTS = ["key", "value", "headers"] as const;

/** More partitions than this are not read side by side. */
const READERS_MAX = 64;

export const isSearch = (view: View) => view.search !== "" || view.where !== "";

/** A search takes one partition after the other, so it has no limit. */
export const coversAllPartitions = (view: View, topic: Topic) => isSearch(view) || topic.partitions.length <= READERS_MAX;

/** The partition that is shown, or empty for all of them. */
export const partitionOf = (view: View, topic: Topic) => view.partition || (coversAllPartitions(view, topic) ? "" : "0");

export function viewOf(query: URLSearchParams): View {
  const parts = (query.get("in") ?? PARTS.join(",")).split(",").filter((part) => (PARTS as readonly string[]).includes(part));
  const searches = query.get("search") || query.get("where");
  const from = query.get("from") ?? "latest";
  return {
    from: from === "live" && searches ? "latest" : from,
    partition: query.get("partition") ?? "",
    search: query.get("search") ?? "",
    where: query.get("where") ?? "",
    key: query.get("key") ?? "",
    parts: parts.length ? parts : PARTS,
  };
}

/** The opposite of `viewOf`; what is as usual is left out of the address. */
export function queryOf({ from, partition, search, parts, where, key }: View): Record<string, string> {
  const all = parts.length === PARTS.length;
  return { from: from === "latest" ? "" : from, partition, search, where, key, in: all ? "" : parts.join(",") };
}
