import { expect, test } from "vitest";
import type { Partition } from "../../src/api/types";
import { parsePeriod, parseTime, startOf } from "../../src/logic/time";

const NOW = new Date(2026, 10, 24, 10, 0, 0).getTime();
const MINUTE = 60_000;

test.each([
  ["now", NOW],
  ["10m ago", NOW - 10 * MINUTE],
  ["10 min", NOW - 10 * MINUTE],
  ["-1.5h", NOW - 90 * MINUTE],
  ["2 days ago", NOW - 2880 * MINUTE],
  ["250ms ago", NOW - 250],
  ["09:30", new Date(2026, 10, 24, 9, 30).getTime()],
  ["14:30", new Date(2026, 10, 23, 14, 30).getTime()],
  ["9:30:15.5", new Date(2026, 10, 24, 9, 30, 15, 500).getTime()],
  ["2026-01-31", new Date(2026, 0, 31).getTime()],
  ["2026-01-31 14:30", new Date(2026, 0, 31, 14, 30).getTime()],
  ["2026-01-31T14:30:00Z", Date.UTC(2026, 0, 31, 14, 30)],
  ["2026-01-31T14:30:00+02:00", Date.UTC(2026, 0, 31, 12, 30)],
  ["1795517635", 1_795_517_635_000],
  ["1795517635810", 1_795_517_635_810],
])("%s is a time", (text, time) => {
  expect(parseTime(text, NOW)).toBe(time);
});

test.each(["", "soon", "25:00", "12:60", "2026-13-01", "2027-02-30", "2027-04-31 10:00", "6M ago", "10 parsecs ago", "12", "2026-01-31; drop"])("%s is none", (text) => {
  expect(parseTime(text, NOW)).toBeNull();
});

test("a large number is an offset where the topic has one, else a time", () => {
  const topic = (last_stable_offset: number) => ({ partitions: [{ last_stable_offset } as Partition] });
  expect(startOf("1500000000", topic(2_000_000_000), NOW)).toBe("1500000000");
  expect(startOf("1500000000", topic(1000), NOW)).toBe("@1500000000000");
  expect(startOf("5000", topic(1000), NOW)).toBe("5000");
  expect(startOf("latest", topic(1000), NOW)).toBe("latest");
});

test.each([
  ["09:00", "11:00", new Date(2026, 10, 24, 9), new Date(2026, 10, 24, 11)],
  ["23:00", "01:00", new Date(2026, 10, 23, 23), new Date(2026, 10, 24, 1)],
  ["2026-11-20", "08:00", new Date(2026, 10, 20), new Date(2026, 10, 20, 8)],
  ["2026-10-25", "2026-10-25", new Date(2026, 9, 25), new Date(2026, 9, 26)], // 25 hours in Europe
])("from %s until %s", (since, until, start, end) => {
  expect(parsePeriod(since, until, NOW)).toEqual({ since_ms: start.getTime(), until_ms: end.getTime(), sinceProblem: null, untilProblem: null });
});

test("a period that ends before it begins is refused", () => {
  expect(parsePeriod("1h ago", "2h ago", NOW).untilProblem).toBe("Tue 2026-11-24 08:00:00 is not after From.");
});
