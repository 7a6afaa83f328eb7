import { expect, test } from "vitest";
import type { Schedule } from "../../src/api/schedules";
import type { GroupRow, QueueRow } from "../../src/api/types";
import { concernsOf } from "../../src/logic/attention";
import { ticks } from "../../src/logic/chart";
import { barsOf } from "../../src/logic/job-history";
import { partsOfError, priorityOf, rateText } from "../../src/logic/jobs";

const NOW = 1_800_000_000_000;

const queue = (topic: string, fields: Partial<QueueRow>) =>
  ({ group: "g", topic, ready: 0, delayed: 0, failed: 0, oldest_ready_ms: null, worker_count: 1, problems: [], failing_tasks: [], broken_tasks: [], stalled_tasks: [], paused: false, ...fields }) as QueueRow;
const group = (name: string, fields: Partial<GroupRow>) =>
  ({ group: name, type: "classic", member_count: 0, lag_records: null, lag_records_exact: true, lag_bytes: null, ...fields }) as GroupRow;
const waiting = (wait_ms: number) => ({ ready: 3, oldest_ready_ms: NOW - wait_ms });

test("what needs attention is listed with the most urgent first", () => {
  const queues = [
    queue("slow", waiting(90_000)),
    queue("stopped", { ...waiting(90_000), paused: true, worker_count: 0 }),
    queue("alone", { ...waiting(6000), worker_count: 0, failed: 1 }),
    queue("outdated", { put_off: 2 }),
    queue("failing", { failed: 75, problems: ["its dead letters cannot be written"] }),
  ];
  const groups = [group("logs", { lag_bytes: 2 << 20, member_count: 1 }), group("billing", { lag_records: 15_000 })];
  const schedules = [{ topic: "reports", name: "nightly", problem: "its owner may not write" }] as Schedule[];
  expect(concernsOf(queues, groups, schedules, NOW).map(({ title, place, detail }) => `${title} | ${place} | ${detail}`)).toEqual([
    "Queue problem | failing for g | its dead letters cannot be written",
    "Schedule held up | nightly on reports | its owner may not write",
    "75 failed jobs | failing for g | they do not run again until you retry them",
    "1 failed job | alone for g | it does not run again until you retry it",
    "2 jobs parked | outdated for g | waiting for a worker with other code",
    "No worker | alone for g | 3 jobs ready for up to 6 s",
    "Paused | stopped for g | 3 jobs ready for up to 1 min 30 s",
    "Backlog | slow for g | 3 jobs ready for up to 1 min 30 s",
    "Consumer lag | billing | 15k messages behind, with no members",
    "Consumer lag | logs | 2 MiB behind, with 1 member",
  ]);
});

test("ordinary work needs no attention", () => {
  const queues = [queue("idle", { worker_count: 0 }), queue("polled", { ...waiting(1000), worker_count: 0 }), queue("busy", waiting(30_000))];
  const groups = [group("close", { lag_records: 999, lag_bytes: 5000 }), group("delayed jobs", { type: "share", lag_records: 1e6 })];
  expect(concernsOf(queues, groups, [{ problem: null } as Schedule], NOW)).toEqual([]);
});

test("an error is a summary and maybe a traceback", () => {
  expect(partsOfError("mailbox is full")).toEqual({ summary: "mailbox is full", traceback: "" });
  expect(partsOfError("KeyError: 'a'\r\n\r\n  File x\n    f()\n")).toEqual({ summary: "KeyError: 'a'", traceback: "  File x\n    f()" });
});

test("a job's priority comes from its headers, which may hold anything", () => {
  const job = (name: string, value: string) => ({ key: null, value: null, headers: [{ name, value }] });
  expect(["100", "-5", "+7", "101", "1e1", "high"].map((value) => priorityOf(job("logmq-job-priority", value)))).toEqual([100, -5, 7, 0, 0, 0]);
});

test("a rate limit is written in a unit that suits it", () => {
  expect([2500, 1.5, 0.5, 1 / 60, 0.001, 0.0001].map(rateText)).toEqual(["2,500/s", "1.5/s", "30/min", "1/min", "3.6/h", "0.36/h"]);
});

test("the bars of a history add up whole intervals, end now, and leave out what is too old", () => {
  const done = [1000, ...new Array<number>(360).fill(1)];
  const bars = barsOf({ start_ms: NOW - 3_580_000, interval_ms: 10_000, done, failed: done.map(() => 0) }, 3_600_000, 60_000);
  expect([bars.times.length, bars.times.at(-1)]).toEqual([60, NOW]);
  expect(bars.done).toEqual([...new Array<number>(59).fill(6), 3]);
  expect(ticks(7, "whole")).toEqual([0, 5, 10]);
});

test("a task needs attention if most of its jobs fail, and not for the retries of a few", () => {
  const failing_tasks = [{ task: "mail", attempts: 60, failed: 60 }];
  const details = (fields: Partial<QueueRow>) => concernsOf([queue("t", fields)], [], [], 0).map(({ detail }) => detail);
  expect(details({ failing_tasks })).toEqual([]);
  expect(details({ failing_tasks, broken_tasks: [{ task: "mail", jobs: 21, failed: 20 }] })).toEqual(["20 of its last 21 jobs failed"]);
});

test("a parked job is listed once, although it is ready too", () => {
  const parked = { ...waiting(90_000), ready: 1, put_off: 1 };
  const lines = (fields: Partial<QueueRow>) => concernsOf([queue("t", { ...parked, ...fields })], [], [], NOW).map(({ title, detail }) => `${title} | ${detail}`);
  expect(lines({})).toEqual(["1 job parked | waiting for a worker with other code"]);
  expect(lines({ ready: 501 })).toEqual(["1 job parked | waiting for a worker with other code; 500 more jobs ready"]);
  expect(lines({ worker_count: 0 })).toEqual(["No worker | 1 job ready for up to 1 min 30 s"]);
  expect(lines({ paused: true })).toEqual(["Paused | 1 job ready for up to 1 min 30 s"]);
});

test("a long wait for a key needs attention, unless the queue is paused", () => {
  const held = { waiting: 18_000, oldest_key_wait_ms: NOW - 90_000 };
  const lines = (fields: Partial<QueueRow>) => concernsOf([queue("t", { ...held, ...fields })], [], [], NOW).map(({ title, detail, path }) => `${title} | ${detail} | ${path.at(-1)}`);
  expect(lines({})).toEqual(["18,000 jobs waiting | the longest wait for a key is 1 min 30 s | keys"]);
  expect(lines({ waiting: 0 })).toEqual(["Keys at their rate | the longest wait for a key is 1 min 30 s | keys"]);
  expect(lines({ oldest_key_wait_ms: NOW - 5000 })).toEqual([]);
  expect(lines({ paused: true })).toEqual(["Paused | 0 jobs ready, 18,000 waiting | ready"]);
});
