/** Pages of the log: forward from a place in it, backward from its end, or through the history of a key. */

import { batch, signal } from "@preact/signals";
import { getHistory, getRecords, getTopic } from "../../../api/broker";
import { isAbort } from "../../../api/client";
import type { OffsetUnit, Partition, StreamRecord } from "../../../api/types";
import { mergedRecords, type Direction, type Reader } from "../../../logic/merge";
import type { Feed, Scope, Status } from "./feed";

const PAGE_LENGTH = 100;
/** Messages that stay in the browser; further ones are reached from another place in the log. */
export const PAGES_LENGTH_MAX = 5000;
/** How far a step back reaches: offsets of plain topics are bytes, and a message may be longer than a step. */
const STEP_BACK: Record<OffsetUnit, number> = { records: PAGE_LENGTH, bytes: 32 * 1024 };
const STEP_BACK_MAX = 64 * 1024 * 1024;

/** Where reading begins: `latest` goes backward, all else forward. */
export function pagesFeed(scope: Scope, from: string): Feed {
  return readersFeed((signal) => openReaders(scope, from, signal), from === "latest" ? "backward" : "forward");
}

/** All messages with a key, oldest first. */
export function historyFeed(topic: string, key: string): Feed {
  return readersFeed(async () => [historyReader(topic, key)], "forward");
}

function readersFeed(open: (signal: AbortSignal) => Promise<Reader[]>, direction: Direction): Feed {
  const records = signal<readonly StreamRecord[]>([]);
  const status = signal<Status>({ kind: "loading" });
  const giveUp = new AbortController();
  let readers: Reader[] | null = null;
  let busy = false;

  const more = async () => {
    if (busy || giveUp.signal.aborted) return;
    busy = true;
    try {
      readers ??= await open(giveUp.signal);
      const page = await mergedRecords(readers, direction, PAGE_LENGTH, giveUp.signal);
      batch(() => {
        records.value = [...records.value, ...page];
        const atEnd = readers!.every((reader) => reader.done && reader.waiting.length === 0);
        status.value = { kind: "page", atEnd, full: records.value.length >= PAGES_LENGTH_MAX };
      });
    } catch (error) {
      if (!isAbort(error)) status.value = { kind: "failed", error };
    }
    busy = false;
  };
  void more();

  return {
    records,
    status,
    prepended: signal(0),
    more: () => {
      const now = status.peek();
      if (now.kind === "page" && !now.atEnd && !now.full) void more();
    },
    stop: () => giveUp.abort(),
  };
}

async function openReaders(scope: Scope, from: string, signal: AbortSignal): Promise<Reader[]> {
  const topic = await getTopic(scope.topic, signal);
  const wanted = topic.partitions.filter((each) => scope.partition === null || each.partition === scope.partition);
  return wanted.map((partition) =>
    from === "latest"
      ? backwardReader(scope.topic, partition, topic.offset_unit)
      : forwardReader(scope.topic, partition, from),
  );
}

/** An offset that is no longer kept stands for the first one that is. */
function forwardReader(topic: string, { partition, log_start_offset: start }: Partition, from: string): Reader {
  let offset = /^\d+$/.test(from) ? String(Math.max(Number(from), start)) : from;
  const reader: Reader = {
    waiting: [],
    done: false,
    fill: async (signal) => {
      const page = await getRecords(topic, { partition, offset, count: PAGE_LENGTH }, signal);
      reader.waiting.push(...page.records);
      reader.done = page.next_offset >= page.last_stable_offset || (page.records.length === 0 && String(page.next_offset) === offset);
      offset = String(page.next_offset);
    },
  };
  return reader;
}

function historyReader(topic: string, key: string): Reader {
  let cursor: string | null = null;
  const reader: Reader = {
    waiting: [],
    done: false,
    fill: async (signal) => {
      const page = await getHistory(topic, key, cursor, PAGE_LENGTH, signal);
      reader.waiting.push(...page.records);
      cursor = page.next_cursor;
      reader.done = cursor === null;
    },
  };
  return reader;
}

function backwardReader(topic: string, bounds: Partition, unit: OffsetUnit): Reader {
  let end = bounds.last_stable_offset;
  let step = STEP_BACK[unit];
  const { partition, log_start_offset: start } = bounds;
  const reader: Reader = {
    waiting: [],
    done: end <= start,
    fill: async (signal) => {
      const from = Math.max(start, end - step);
      const found = await readRange(topic, partition, from, end, signal);
      reader.waiting.push(...found.reverse());
      // Nothing in that range means a message longer than the step.
      if (found.length === 0) step = Math.min(step * 4, STEP_BACK_MAX);
      else step = STEP_BACK[unit];
      end = from;
      reader.done = from <= start;
    },
  };
  return reader;
}

/** All records of `[from, end)`: one answer may not hold them. */
async function readRange(
  topic: string,
  partition: number,
  from: number,
  end: number,
  signal: AbortSignal,
): Promise<StreamRecord[]> {
  const records: StreamRecord[] = [];
  for (let offset = from; offset < end; ) {
    const page = await getRecords(topic, { partition, offset: String(offset), count: 1000 }, signal);
    records.push(...page.records.filter((record) => record.offset < end));
    if (page.next_offset <= offset) break;
    offset = page.next_offset;
  }
  return records;
}
