/** Schemas as lines for reading, and the differences between two of them. */

import { diffArrays } from "diff";
import { isStructure, layOut, type TokenKind } from "./json";

/** A JSON object or list stays on one line if that line is no longer than this. */
const WIDTH = 84;
/** The time to compare two texts grows with the square of the lines that differ. */
export const EDITS_MAX = 1000;
/** Unchanged lines that are shown before and after a change. */
const CONTEXT = 3;

/** Avro and JSON Schema are laid out anew, so that spacing makes no difference. Protobuf stays as it is. */
export function linesOf(schema: string): string[] {
  if (!isStructure(schema)) return schema.trimEnd().split(/\r?\n/);
  const lines: string[] = [];
  /** Where the objects and lists begin that are still open, and whether they hold one that takes several lines. */
  const open: { start: number; isTall: boolean }[] = [];
  for (const line of Array.from(layOut(schema), (token) => token.text).join("").split("\n")) {
    lines.push(line);
    if (/[{[]$/.test(line)) open.push({ start: lines.length - 1, isTall: false });
    if (!/^ *[}\]]/.test(line)) continue;
    const { start, isTall } = open.pop()!;
    const joined = isTall ? null : onOneLine(lines.slice(start));
    if (joined !== null && joined.replace(/,$/, "").length <= WIDTH) lines.splice(start, Infinity, joined);
    else if (open.length > 0) open.at(-1)!.isTall = true;
  }
  return lines;
}

function onOneLine([first, ...rest]: string[]): string {
  const inner = rest.map((line) => line.trimStart());
  const last = inner.pop();
  return `${first}${inner.join(" ")}${last}`;
}

export interface Row {
  kind: "same" | "added" | "removed";
  text: string;
  /** The line's number in each text that has it. */
  before: number | null;
  after: number | null;
}

/** Every line of both texts. If they have too little in common, all of the first is removed and all of the second added. */
export function compare(before: string[], after: string[]): Row[] {
  // A line that only gains a comma, because a field was added after it, has not changed.
  const bare = (lines: string[]) => lines.map((line) => line.replace(/,$/, ""));
  const changes = diffArrays(bare(before), bare(after), { maxEditLength: EDITS_MAX }) ?? [
    { count: before.length, added: false, removed: true },
    { count: after.length, added: true, removed: false },
  ];
  let [old, fresh] = [0, 0];
  return changes.flatMap(({ count, added, removed }) =>
    Array.from({ length: count }, (): Row => {
      if (removed) return { kind: "removed", text: before[old]!, before: ++old, after: null };
      return { kind: added ? "added" : "same", text: after[fresh]!, before: added ? null : ++old, after: ++fresh };
    }),
  );
}

/** The rows near a change. Each run of other rows is replaced by its length. */
export function folded(rows: Row[]): (Row | number)[] {
  const isChanged = (row: Row) => row.kind !== "same";
  const shown: (Row | number)[] = [];
  rows.forEach((row, index) => {
    const last = shown.at(-1);
    if (rows.slice(Math.max(0, index - CONTEXT), index + CONTEXT + 1).some(isChanged)) shown.push(row);
    else if (typeof last === "number") shown[shown.length - 1] = last + 1;
    else shown.push(1);
  });
  return shown;
}

const KEYWORDS = "syntax|package|import|option|message|enum|oneof|map|repeated|optional|required|reserved|true|false|null";
const WORD = new RegExp(String.raw`("(?:[^"\\]|\\.)*":?|//.*|\b(?:\d+|${KEYWORDS})\b)`);
/** Longer lines get no colours. */
const COLOURED_LENGTH = 1000;

/** A line of JSON or Protobuf, cut into the parts that have a colour of their own. */
export function coloured(line: string): [TokenKind, string][] {
  if (line.length > COLOURED_LENGTH) return [["text", line]];
  return line.split(WORD).map((part, index) => [index % 2 === 0 ? "text" : kindOf(part), part]);
}

function kindOf(word: string): TokenKind {
  if (word.startsWith('"')) return word.endsWith(":") ? "key" : "string";
  if (word.startsWith("//")) return "punctuation";
  return /^\d/.test(word) ? "number" : "literal";
}
