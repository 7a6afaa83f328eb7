/**
 * A search through a topic by the broker: matches as they are found, and how far it has come.
 *
 * The broker scans forward. For the newest matches, it is asked for ranges ever further from a partition's end.
 * Each partition is searched until the rest of it could not get into the list.
 */

import { batch, signal } from "@preact/signals";
import { getTopic } from "../../../api/broker";
import { isAbort, query, refusalOf, segment, Unreachable } from "../../../api/client";
import { readEvents } from "../../../api/events";
import type { OffsetUnit, Partition, SearchProgress, StreamRecord } from "../../../api/types";
import { withoutRepetition } from "../../../logic/decoded";
import { Ranking } from "../../../logic/ranking";
import type { ServerEvent } from "../../../logic/sse";
import type { Feed, Scope, Status } from "./feed";

export const MATCHES_MAX = 1000;

export interface SearchTerms {
  text: string;
  /** Of `key`, `value` and `headers`. */
  parts: readonly string[];
  /** Where it begins: `latest` goes backward, all else forward. */
  from: string;
  /** Whether a message that holds the text counts, for what the broker cannot tell. `json` is the record as the broker sent it. */
  accepts?: (record: StreamRecord, json: string) => boolean;
}

/** Matches in one answer of the broker, if `accepts` may leave few of them. */
const ANSWER_MATCHES_MAX = 10_000;
/** The first range of a backward search. Each further range is four times as long, up to the limit. */
const STEP_BACK: Record<OffsetUnit, number> = { records: 256, bytes: 64 * 1024 };
const STEP_GROWTH_MAX = 256;

/** What one answer of the broker had. `first` and `last` hold the text, whether or not they were accepted. */
interface Answer {
  first?: StreamRecord;
  last?: StreamRecord;
  /** From where the range has more matches. */
  next?: string;
}

export function searchFeed(scope: Scope, terms: SearchTerms): Feed {
  const records = signal<readonly StreamRecord[]>([]);
  const status = signal<Status>({ kind: "searching", progress: null });
  const giveUp = new AbortController();
  const direction = terms.from === "latest" ? "backward" : "forward";
  let ranking: Ranking;
  let partitions: Partition[];
  let scanned = 0;
  let undecoded = 0;
  let problem: string | null = null;

  const finish = (cancelled: boolean) => {
    const limited = !cancelled && ranking.isFull;
    status.value = problem === null ? { kind: "searched", scanned, undecoded, limited, cancelled } : { kind: "failed", error: problem };
    giveUp.abort();
  };

  const report = (bounds: Partition, at: SearchProgress) => {
    const { partition, log_start_offset: start, last_stable_offset: end } = bounds;
    const covered = direction === "forward" ? at.offset - start : end - at.end_offset;
    const share = (partitions.indexOf(bounds) + Math.min(1, covered / (end - start))) / partitions.length;
    status.value = { kind: "searching", progress: { partition, scanned, share } };
  };

  const ask = async (bounds: Partition, offset: string, until: number | null): Promise<Answer> => {
    const before = { scanned, undecoded };
    const answer: Answer = {};
    let at: SearchProgress;
    let end: string | undefined;
    const take = ({ event, data }: ServerEvent) => {
      const said = JSON.parse(data);
      if (event === "match") {
        answer.first ??= said;
        answer.last = said;
        if (terms.accepts?.(said, data) ?? true) ranking.add(withoutRepetition(said));
      }
      if (event === "problem") problem ??= `A part of the topic could not be searched. ${refusalOf(said).message}`;
      if (event === "end") end = said.reason;
      if (event !== "progress") return;
      at = said;
      scanned = before.scanned + at.scanned_records;
      undecoded = before.undecoded + at.undecoded_records;
      report(bounds, at);
    };
    await readEvents(pathOf(scope.topic, bounds.partition, offset, until, terms), { signal: giveUp.signal }, (events) =>
      batch(() => {
        for (const event of events) if (!giveUp.signal.aborted) take(event);
        ranking.settle();
        records.value = ranking.records;
      }),
    );
    if (end === undefined || end === "stopping") throw new Unreachable("The search was cut off before its end.");
    return end === "matches_max" ? { ...answer, next: String(at!.offset) } : answer;
  };

  const searchForward = async (bounds: Partition) => {
    let answer: Answer = { next: terms.from };
    while (answer.next && !(answer.last && ranking.endsBy(answer.last))) answer = await ask(bounds, answer.next, null);
  };

  const searchBackward = async (bounds: Partition, firstStep: number) => {
    let until = bounds.last_stable_offset;
    for (let growth = 1; until > bounds.log_start_offset; growth = Math.min(growth * 4, STEP_GROWTH_MAX)) {
      const start = Math.max(bounds.log_start_offset, until - firstStep * growth);
      let answer = await ask(bounds, String(start), until);
      const oldest = answer.first;
      while (answer.next) answer = await ask(bounds, answer.next, until);
      if (oldest && ranking.endsBy(oldest)) return;
      until = start;
    }
  };

  const run = async () => {
    const topic = await getTopic(scope.topic, giveUp.signal);
    const chosen = topic.partitions.filter((each) => scope.partition === null || each.partition === scope.partition);
    partitions = chosen.filter((each) => each.last_stable_offset > each.log_start_offset);
    ranking = new Ranking(partitions, direction, MATCHES_MAX);
    for (const bounds of partitions) {
      await (direction === "forward" ? searchForward(bounds) : searchBackward(bounds, STEP_BACK[topic.offset_unit]));
    }
    finish(false);
  };
  run().catch((error: unknown) => {
    if (!isAbort(error)) status.value = { kind: "failed", error };
  });

  return {
    records,
    status,
    prepended: signal(0),
    cancel: () => {
      if (status.peek().kind === "searching") finish(true);
    },
    stop: () => giveUp.abort(),
  };
}

function pathOf(topic: string, partition: number, offset: string, until: number | null, terms: SearchTerms): string {
  const isWholeRangeNeeded = until !== null;
  return `/topics/${segment(topic)}/search${query({
    query: terms.text,
    in: terms.parts.join(","),
    partition,
    offset,
    until,
    decode: true,
    matches_max: terms.accepts || isWholeRangeNeeded ? ANSWER_MATCHES_MAX : MATCHES_MAX,
  })}`;
}
