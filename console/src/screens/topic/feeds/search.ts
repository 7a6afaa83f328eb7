/** A search through a topic by the broker: matches as they are found, and how far it has come. */

import { batch, signal } from "@preact/signals";
import { isAbort, query, refusalOf, segment, Unreachable } from "../../../api/client";
import { readEvents } from "../../../api/events";
import type { SearchProgress, StreamRecord } from "../../../api/types";
import { withoutRepetition } from "../../../logic/decoded";
import type { ServerEvent } from "../../../logic/sse";
import type { Feed, Status } from "./feed";

export const MATCHES_MAX = 1000;

export interface SearchTerms {
  text: string;
  /** Of `key`, `value` and `headers`. */
  parts: readonly string[];
  /** Where it begins. */
  from: string;
  /** Whether a message that holds the text counts, for what the broker cannot tell. `json` is the record as the broker sent it. */
  accepts?: (record: StreamRecord, json: string) => boolean;
}

/** Matches in one answer of the broker, if `accepts` may leave few of them. */
const ANSWER_MATCHES_MAX = 10_000;

/** Searches these partitions, one after the other; null stands for all of them in one go. */
export function searchFeed(topic: string, partitions: readonly (number | null)[], terms: SearchTerms): Feed {
  const records = signal<readonly StreamRecord[]>([]);
  const status = signal<Status>({ kind: "searching", progress: null });
  const giveUp = new AbortController();
  const found: StreamRecord[] = [];
  let scanned = 0;
  let undecoded = 0;
  let problem: string | null = null;

  const finish = (limited: boolean, cancelled: boolean) => {
    status.value = problem === null ? { kind: "searched", scanned, undecoded, limited, cancelled } : { kind: "failed", error: problem };
    giveUp.abort();
  };

  /** Follows one answer of the broker, and returns from where there is more; null at the partition's end. */
  const search = async (partition: number | null, offset: string): Promise<string | null> => {
    const before = { scanned, undecoded };
    let at: SearchProgress | null = null;
    let end: string | undefined;
    const take = ({ event, data }: ServerEvent) => {
      const said = JSON.parse(data);
      if (event === "match" && found.length < MATCHES_MAX && (terms.accepts?.(said, data) ?? true)) found.push(withoutRepetition(said));
      if (event === "problem") problem ??= `A part of the topic could not be searched. ${refusalOf(said).message}`;
      if (event === "end") end = said.reason;
      if (event !== "progress") return;
      at = said as SearchProgress;
      scanned = before.scanned + at.scanned_records;
      undecoded = before.undecoded + at.undecoded_records;
      if (found.length === MATCHES_MAX) finish(true, false);
      else status.value = { kind: "searching", progress: { ...at, scanned_records: scanned } };
    };
    await readEvents(pathOf(topic, partition, offset, terms), { signal: giveUp.signal }, (events) =>
      batch(() => {
        for (const event of events) if (!giveUp.signal.aborted) take(event);
        if (found.length > records.peek().length) records.value = [...found];
      }),
    );
    if (end === undefined || end === "stopping") throw new Unreachable("The search was cut off before its end.");
    return end === "matches_max" ? String(at!.offset) : null;
  };

  const run = async () => {
    for (const partition of partitions) {
      let offset: string | null = terms.from;
      while (offset !== null) offset = await search(partition, offset);
    }
    finish(false, false);
  };
  run().catch((error: unknown) => {
    if (!isAbort(error)) status.value = { kind: "failed", error };
  });

  return {
    records,
    status,
    prepended: signal(0),
    cancel: () => {
      if (status.peek().kind === "searching") finish(false, true);
    },
    stop: () => giveUp.abort(),
  };
}

function pathOf(topic: string, partition: number | null, offset: string, terms: SearchTerms): string {
  return `/topics/${segment(topic)}/search${query({
    query: terms.text,
    in: terms.parts.join(","),
    partition,
    offset,
    decode: true,
    matches_max: terms.accepts ? ANSWER_MATCHES_MAX : MATCHES_MAX,
  })}`;
}
