/** The points in time that a person may type: `10m ago`, `14:30`, `2026-11-24 14:30`, an ISO time, milliseconds. */

import type { Topic } from "../api/types";
import { timestamp } from "./format";
import { parseDuration } from "./quantities";

const AGO = /^-?\s*([\d.]+\s*[a-z]+)(?:\s+ago)?$/i;
const CLOCK = /^(\d{1,2}):(\d{2})(?::(\d{2})(?:\.(\d{1,3}))?)?$/;
const DATE = /^(\d{4}-\d{2}-\d{2})([T ]\d{2}:\d{2}(?::\d{2}(?:\.\d{1,9})?)?(?:Z|[+-]\d{2}:?\d{2})?)?$/;

export const TIME_ADVICE = "Write a time as in 10m ago, 14:30 or 2026-01-31 14:30.";

/** How a time was read, to be shown beside its field: `Tue 2026-11-24 14:30:00`. */
export function readingOf(time_ms: number): string {
  return `${new Date(time_ms).toLocaleDateString("en-US", { weekday: "short" })} ${timestamp(time_ms).slice(0, 19)}`;
}

/** Whether a text is an offset or an end of a topic. A number is an offset unless the topic has none so large. */
export function isOffset(text: string, { partitions }: Pick<Topic, "partitions">): boolean {
  if (text === "latest" || text === "earliest") return true;
  return /^\d+$/.test(text) && (text.length < 10 || partitions.some((each) => Number(text) <= each.last_stable_offset));
}

/** The `offset` parameter for what was typed. */
export function startOf(from: string, topic: Pick<Topic, "partitions">, now_ms: number): string {
  const time = isOffset(from, topic) ? null : parseTime(from, now_ms);
  return time === null ? from : `@${time}`;
}

/** Milliseconds since 1970, or null where the text is no time. A time without a zone is local. */
export function parseTime(text: string, now_ms: number): number | null {
  const trimmed = text.trim();
  if (/^now$/i.test(trimmed)) return now_ms;
  if (/^\d{10}$/.test(trimmed)) return Number(trimmed) * 1000;
  if (/^\d{11,15}$/.test(trimmed)) return Number(trimmed);
  return parseAgo(trimmed, now_ms) ?? lastClock(trimmed, now_ms) ?? parseDate(trimmed);
}

/** The end of a period, which is not part of it. A date includes its day, and a time of day is the first one after `from_ms`. */
export function parseEnd(text: string, now_ms: number, from_ms: number | null): number | null {
  const trimmed = text.trim();
  const time = parseTime(trimmed, now_ms);
  if (time === null) return null;
  if (/^\d{4}-\d{2}-\d{2}$/.test(trimmed)) return daysLater(time, 1);
  if (from_ms === null || !CLOCK.test(trimmed)) return time;
  const sameDay = clockOn(trimmed, from_ms)!;
  return sameDay > from_ms ? sameDay : clockOn(trimmed, daysLater(from_ms, 1));
}

export interface Period {
  since_ms: number | null;
  until_ms: number | null;
  /** What is wrong with each field, or null. */
  sinceProblem: string | null;
  untilProblem: string | null;
}

/** The fields From and Until, each of which may be empty. */
export function parsePeriod(since: string, until: string, now_ms: number): Period {
  const since_ms = parseTime(since, now_ms);
  const until_ms = parseEnd(until, now_ms, since_ms);
  const problemOf = (text: string, time_ms: number | null) => (text.trim() !== "" && time_ms === null ? TIME_ADVICE : null);
  const isEmpty = since_ms !== null && until_ms !== null && until_ms <= since_ms;
  const untilProblem = isEmpty ? `${readingOf(until_ms)} is not after From.` : problemOf(until, until_ms);
  return { since_ms, until_ms, sinceProblem: problemOf(since, since_ms), untilProblem };
}

function parseAgo(text: string, now_ms: number): number | null {
  const span_ms = parseDuration(AGO.exec(text)?.[1] ?? "");
  return span_ms === null ? null : now_ms - span_ms;
}

/** A time of day is the last one that was: at 10:00 `14:30` means yesterday's. */
function lastClock(text: string, now_ms: number): number | null {
  const today = clockOn(text, now_ms);
  return today === null || today <= now_ms ? today : clockOn(text, daysLater(now_ms, -1));
}

/** A time of day on the day of `day_ms`. */
function clockOn(text: string, day_ms: number): number | null {
  const match = CLOCK.exec(text);
  if (!match) return null;
  const [hours, minutes, seconds] = [match[1], match[2], match[3] ?? "0"].map(Number) as [number, number, number];
  if (hours > 23 || minutes > 59 || seconds > 59) return null;
  return new Date(day_ms).setHours(hours, minutes, seconds, Number((match[4] ?? "0").padEnd(3, "0")));
}

/** By the calendar, since not every day has 24 hours. */
function daysLater(time_ms: number, days: number): number {
  const date = new Date(time_ms);
  return date.setDate(date.getDate() + days);
}

function parseDate(text: string): number | null {
  const match = DATE.exec(text);
  if (!match) return null;
  const [, day, clock = "T00:00"] = match; // a bare date would be taken as UTC
  const time = Date.parse(`${day}T${clock.slice(1)}`);
  if (Number.isNaN(time)) return null;
  const exists = new Date(day!).toISOString().startsWith(day!); // browsers read 30 February as a day in March
  return exists ? time : null;
}
