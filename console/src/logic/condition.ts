/** Conditions on the fields of JSON values, as typed: `customer.id = 7`, `items.sku contains 22`, `total > 100 and status = paid`. */

import { isJson } from "./json";

type Operator = "=" | "!=" | ">" | ">=" | "<" | "<=" | "contains";

export interface Comparison {
  /** Names of fields, or numbers of elements; a list that gets a name stands for each of its elements. */
  path: readonly string[];
  operator: Operator;
  value: string;
  isQuoted: boolean;
}

export interface Condition {
  /** All of these must hold. */
  comparisons: Comparison[];
  /** Why the text is refused, although it begins like a condition. */
  problem: string | null;
}

const START = /^\s*([\p{L}\p{N}_$-]+(?:\.[\p{L}\p{N}_$-]+)*)\s*([=!<>]*[=<>]|\scontains\s)\s*/iu;
const QUOTED = /^(?:"(?:[^"\\]|\\.)*"|'[^']*')/s;
const JOINT = /\s+(?:and|or)(?:\s+|$)|\s*(?:&&|\|\|)\s*/i;
const OPERATORS: Record<string, Operator | undefined> = { "=": "=", "==": "=", "!=": "!=", "<>": "!=", ">": ">", ">=": ">=", "<": "<", "<=": "<=", contains: "contains" };
const NUMBER = /^[+-]?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?$/i;
const WHOLE = /^-?\d+$/;
const QUOTE_ADVICE = `Join comparisons with "and", and quote a value that has such a word or sign, as in title = "war and peace".`;

/** Null where the text does not begin like a condition. */
export function parseCondition(text: string): Condition | null {
  const first = START.exec(text);
  if (!first || nameOf(first[1]!.split(".")) === undefined) return null;

  const comparisons: Comparison[] = [];
  const refused = (problem: string) => ({ comparisons, problem });
  for (let rest = text.trimEnd(); ; ) {
    const start = START.exec(rest);
    if (!start) return refused(QUOTE_ADVICE);
    const operator = OPERATORS[start[2]!.trim().toLowerCase()];
    if (!operator) return refused("Compare with =, !=, >, >=, <, <= or contains.");
    rest = rest.slice(start[0].length);

    const quoted = QUOTED.exec(rest)?.[0];
    const written = quoted ?? rest.split(JOINT, 1)[0]!;
    if (written === "") return refused(`Add a value after ${operator}.`);
    if (quoted ? quoted.startsWith('"') && !isJson(quoted) : /^["']|[=<>]|\scontains\s/.test(written)) return refused(QUOTE_ADVICE);
    if (!quoted && /^-?\d+(,\d+)+(\.\d+)?$/.test(written)) return refused("Write a number without commas, as in 1000.50.");
    const value = !quoted ? written : quoted.startsWith('"') ? (JSON.parse(quoted) as string) : quoted.slice(1, -1);
    comparisons.push({ path: start[1]!.split("."), operator, value, isQuoted: !!quoted });

    rest = rest.slice(written.length);
    if (rest === "") return { comparisons, problem: null };
    const joint = JOINT.exec(rest);
    if (joint?.index !== 0) return refused(QUOTE_ADVICE);
    if (/or|\|/i.test(joint[0])) return refused(`A condition cannot have "or". Search for each part, or quote the value.`);
    rest = rest.slice(joint[0].length);
  }
}

/** The last step of a path that is no number of an element. */
const nameOf = (path: readonly string[]) => path.findLast((step) => !WHOLE.test(step));

/** What a message surely holds as text if it meets the condition, so that the broker can leave out most others. */
export function textWithin({ comparisons }: Condition): string {
  const values = comparisons.map(valueWithin).sort((one, other) => other.length - one.length);
  return values[0] || nameOf(comparisons[0]!.path)!;
}

/** What is marked in the messages that were found. */
export function markedText({ comparisons: [first] }: Condition): string {
  if (!first) return "";
  return ((first.operator === "=" || first.operator === "contains") && first.value) || nameOf(first.path)!;
}

/** Empty if a match need not hold any part of the value. */
function valueWithin({ operator, value }: Comparison): string {
  if ((operator !== "=" && operator !== "contains") || /["\\\p{Cc}]/u.test(value)) return "";
  if (operator === "contains" || !NUMBER.test(value)) return value;
  if (/e/i.test(value)) return "";

  // 12340.50 may be stored as 12340.5 or as 1.23405E4. Each form has the digits between the first and the point.
  const significant = value.replace(/^[+\-0.]+|[0.]+$/g, "");
  const runs = significant.slice(1).split(".");
  return runs.find((run) => run.length > 1) ?? "";
}

/** A number as it is written, since JSON.parse rounds ids of 64 bits. */
class WrittenNumber {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }

  toJSON(): number {
    return Number(this.text);
  }
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Parses JSON for `meets`, with all digits of its numbers. Undefined where the text is no JSON. */
export function parseExactly(text: string): unknown {
  const wrapped = text.replace(STRING_OR_NUMBER, (token) => (token.startsWith('"') ? token : `{"\\u0000":"${token}"}`));
  try {
    return JSON.parse(wrapped, (_, value) => (typeof value?.["\0"] === "string" ? new WrittenNumber(value["\0"]) : value));
  } catch {
    return undefined;
  }
}

export function meets(json: unknown, { comparisons }: Condition): boolean {
  return comparisons.every((comparison) => fieldsAt(json, comparison.path).some((field) => compares(field, comparison)));
}

function fieldsAt(json: unknown, path: readonly string[]): unknown[] {
  const [name, ...rest] = path;
  if (name === undefined) return Array.isArray(json) ? json : [json];
  if (typeof json !== "object" || json === null || json instanceof WrittenNumber) return [];
  if (Array.isArray(json) && !WHOLE.test(name)) return json.flatMap((each) => fieldsAt(each, path));
  return Object.hasOwn(json, name) ? fieldsAt((json as Record<string, unknown>)[name], rest) : [];
}

function compares(field: unknown, comparison: Comparison): boolean {
  const { operator, value } = comparison;
  if (operator === "contains") return textOf(field).toLowerCase().includes(value.toLowerCase());
  const order = orderOf(field, comparison);
  if (operator === "=") return order === 0;
  if (operator === "!=") return order !== 0;
  if (order === null) return false;
  return operator === ">" ? order > 0 : operator === ">=" ? order >= 0 : operator === "<" ? order < 0 : order <= 0;
}

/** Negative where the field comes before the value, 0 where it is the same; null where the two have no order. */
function orderOf(field: unknown, { value, isQuoted }: Comparison): number | null {
  const text = textOf(field);
  if (text === (typeof field === "boolean" ? value.toLowerCase() : value)) return 0;
  if (NUMBER.test(value)) {
    if (!NUMBER.test(text)) return null;
    const [whole, sought] = [wholeNumberIn(text), wholeNumberIn(value)];
    const order = whole !== null && sought !== null ? Number(whole - sought) : Number(text) - Number(value);
    const isCode = typeof field === "string" && (isQuoted || [text, value].some((each) => /^0\d/.test(each))); // 00123 is not 123
    if (order !== 0 || !isCode) return order;
  }
  return typeof field !== "string" ? null : text < value ? -1 : 1;
}

/** The number with all its digits, also if it is written as `+7` or `7.0`; null if it is no whole number. */
function wholeNumberIn(text: string): bigint | null {
  const digits = /^([+-]?\d+)(?:\.0*)?$/.exec(text)?.[1];
  return digits === undefined ? null : BigInt(digits);
}

function textOf(field: unknown): string {
  if (field instanceof WrittenNumber) return field.text;
  return typeof field === "string" ? field : JSON.stringify(field);
}
