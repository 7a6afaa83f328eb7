/** Durations and sizes as people type them: `30s`, `7 days`, `64MB`, `1GiB`. Each needs a unit, unless it is 0. */

const SIZE_UNITS = new Map([
  ["b", 1],
  ...["k", "m", "g", "t"].flatMap((prefix, index): [string, number][] => [
    [`${prefix}b`, 1000 ** (index + 1)],
    [`${prefix}ib`, 1024 ** (index + 1)],
  ]),
]);

const DURATION_UNITS: readonly (readonly [number, string[]])[] = [
  [86_400_000, ["d", "day", "days"]],
  [3_600_000, ["h", "hour", "hours"]],
  [60_000, ["m", "min", "mins", "minute", "minutes"]],
  [1000, ["s", "sec", "secs", "second", "seconds"]],
  [1, ["ms", "millisecond", "milliseconds"]],
];

function parseQuantity(text: string, unitOf: (name: string) => number | undefined): number | null {
  const match = /^(\d+(?:\.\d+)?)\s*([a-z]*)$/i.exec(text.trim());
  if (!match) return null;
  const number = Number(match[1]);
  const unit = match[2] === "" && number === 0 ? 1 : unitOf(match[2]!);
  return unit === undefined ? null : Math.round(number * unit);
}

/** Whole bytes; null where the text is no size. */
export const parseSize = (text: string) => parseQuantity(text, (name) => SIZE_UNITS.get(name.toLowerCase()));

/** Whole milliseconds; null where the text is no duration. A capital `M` is no unit, since it may mean months. */
export const parseDuration = (text: string) =>
  parseQuantity(text, (name) => (name === "M" ? undefined : DURATION_UNITS.find(([, names]) => names.includes(name.toLowerCase()))?.[0]));

/** A text that parses back to exactly this size. */
export function sizeText(size: number): string {
  const unit = ["TiB", "GiB", "MiB", "KiB"].find((each) => size > 0 && size % SIZE_UNITS.get(each.toLowerCase())! === 0) ?? "B";
  return `${size / SIZE_UNITS.get(unit.toLowerCase())!}${unit}`;
}

const isUnlimited = (text: string) => /^(-1|none)$/i.test(text.trim());

/** Why a text is no duration or size for the setting of this name. Null if it is one, or if the setting is neither. */
export function quantityProblem(name: string, text: string): string | null {
  const typed = text.trim();
  const isBare = /^\d+(\.\d+)?$/.test(typed);
  if (typed === "" || isUnlimited(typed)) return null;
  if (name.endsWith(".bytes") && parseSize(typed) === null) return isBare ? `Add a unit, as in ${typed}MiB or ${typed}GiB.` : "Use a size such as 500MiB or 10GB.";
  if (!name.endsWith(".ms") || parseDuration(typed) !== null) return null;
  if (/\d\s*M$/.test(typed)) return "M could mean minutes or months. Write m for minutes, or give the days, as in 180d.";
  return isBare ? `Add a unit, as in ${typed}m, ${typed}h or ${typed}d.` : "Use a time such as 30s, 10m, 12h or 7d.";
}

/** The value of a setting for a duration or a size, as typed or as the broker shows it. Infinity stands for no limit. */
export function limitOf(name: string, text: string): number {
  if (isUnlimited(text)) return Infinity;
  return (name.endsWith(".ms") ? parseDuration(text) : parseSize(text)) ?? Number(text);
}
