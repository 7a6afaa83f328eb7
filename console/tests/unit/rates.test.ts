import { expect, test } from "vitest";
import type { Histogram, Statistics, TopicRow } from "../../src/api/types";
import { ends, extended, fillsChart, HISTORY_SPAN_MS, rates, recentRate } from "../../src/logic/history";
import { difference, quantile } from "../../src/logic/quantiles";
import { TopicRates } from "../../src/logic/topic-rates";

function look(second: number, records: number): Statistics {
  return { time_ms: second * 1000, appended_records: records, appended_bytes: records * 100, read_bytes: 0 } as Statistics;
}

const records = (each: Statistics) => each.appended_records;

test("rates are differences over the time that passed, not over a second", () => {
  expect(rates([look(0, 0), look(1, 50), look(3, 250)], records)).toEqual([null, 50, 100]);
});

test("a restart and a pause leave a gap instead of a wrong number", () => {
  expect(rates([look(0, 500), look(1, 10), look(30, 99), look(31, 100)], records)).toEqual([null, null, null, 1]);
});

test("the recent rate looks back no further than it says, and not over a restart", () => {
  const looks = [look(0, 0), look(1, 1000), look(2, 1010), look(3, 1020)];
  expect(recentRate(looks, records, 2000)).toBe(10);
  expect(ends([look(0, 900), look(1, 5), look(2, 10)], 60_000)).toEqual([look(2, 10), look(1, 5)]);
  expect(recentRate([look(0, 0)], records, 2000)).toBeNull();
});

test("the history stays as short as its charts", () => {
  let looks: Statistics[] = [];
  for (let second = 0; second < 2000; second += 1) looks = extended(looks, look(second, second));
  expect(looks.length).toBeLessThanOrEqual(300);
  expect(looks.at(-1)!.time_ms - looks[0]!.time_ms).toBeLessThanOrEqual(HISTORY_SPAN_MS);
});

test("a topic's rates are those of the last seconds, and unknown at first, after a restart and after a pause", () => {
  const rates = new TopicRates();
  const at = (second: number, appended_records: number | null, appended_bytes: number) => {
    const [topic] = rates.rated([{ name: "orders", appended_records, appended_bytes } as TopicRow], second * 1000);
    return [topic!.record_rate, topic!.byte_rate];
  };
  expect(at(0, 0, 0)).toEqual([null, null]);
  expect(at(2, 20, 400)).toEqual([10, 200]);
  expect(at(11, 20, 400)).toEqual([0, 0]);
  expect(at(12, 0, 0)).toEqual([null, null]);
  expect(at(60, 900, 900)).toEqual([null, null]);
  expect(at(61, null, 960)).toEqual([null, 60]);
});

const histogram = (...buckets: [number, number][]): Histogram => ({ count: buckets.at(-1)![1], sum: 0, buckets });

test("quantiles lie within their bucket in proportion", () => {
  const seen = histogram([1, 50], [2, 90], [4, 100]);
  expect([quantile(seen, 0.5), quantile(seen, 0.7), quantile(seen, 0.99)]).toEqual([1, 1.5, 3.8]);
});

test("nothing observed has no quantile, and what is beyond all bounds is at the last one", () => {
  expect(quantile(histogram([1, 0]), 0.5)).toBeNull();
  expect(quantile({ count: 10, sum: 0, buckets: [[1, 4], [2, 5]] }, 0.99)).toBe(2);
});

test("a difference counts what came in between, all of it after a restart", () => {
  const before = histogram([1, 5], [2, 10]);
  const after = histogram([1, 8], [2, 20]);
  expect(difference(after, before)).toEqual(histogram([1, 3], [2, 10]));
  expect(difference(before, after)).toEqual(before);
});

test("a chart needs half a minute of looks, without the time of a gap", () => {
  const fills = (...seconds: number[]) => fillsChart(seconds.map((second) => look(second, 0)));
  expect([fills(), fills(0, 10, 20, 29), fills(0, 10, 20, 30), fills(0, 10, 200, 210)]).toEqual([false, false, true, false]);
});
