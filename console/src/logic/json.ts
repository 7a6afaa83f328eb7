/**
 * JSON laid out for reading, from its text: numbers and strings stay as they were written, since JSON.parse would
 * round 12345678901234567890 and turn 1.0 into 1.
 */

import type { Payload } from "../api/types";

export type TokenKind = "text" | "key" | "string" | "number" | "literal" | "punctuation" | "space";

export interface Token {
  kind: TokenKind;
  text: string;
}

const LEXEME = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
const INDENT = "  ";

/** The tokens of a valid JSON text one by one, with line breaks and indentation in between. Strings are readable, see below. */
export function* layOut(text: string): Generator<Token> {
  const lexemes = text.matchAll(LEXEME);
  let before = "";
  let lexeme = lexemes.next().value?.[0];
  for (let depth = 0; lexeme !== undefined; ) {
    const next: string | undefined = lexemes.next().value?.[0];
    const closes = lexeme === "}" || lexeme === "]";
    const opens = lexeme === "{" || lexeme === "[";
    const newLine = () => ({ kind: "space", text: `\n${INDENT.repeat(depth)}` }) as const;
    if (closes) depth -= 1;
    if (closes && before !== "{" && before !== "[") yield newLine();
    yield { kind: kindOf(lexeme, next), text: lexeme.startsWith('"') ? readable(lexeme) : lexeme };
    if (opens) depth += 1;
    if (lexeme === "," || (opens && next !== "}" && next !== "]")) yield newLine();
    if (lexeme === ":") yield { kind: "space", text: " " };
    before = lexeme;
    lexeme = next;
  }
}

/**
 * JSON without the white space by which tasks mark the unset fields of models: a tab before the colon, and more after it.
 * A string in JSON cannot contain a tab, so no value changes.
 */
export const hideMarks = (json: string) => json.replace(/"\t:[\t ]*/g, '":');

const ESCAPES = /\\\\|(?:\\u[0-9a-fA-F]{4})+|\\\//g;

/**
 * JSON with the letters that a program has escaped: `Garc\u00eda` as García, `a\/b` as a/b. What would not be seen, or
 * would end the string, stays escaped.
 */
export function readable(json: string): string {
  if (!json.includes("\\")) return json;
  return json.replace(ESCAPES, (escape) => {
    if (escape === "\\\\") return escape;
    const text = JSON.parse(`"${escape}"`) as string;
    return text.replace(/["\\\p{C}\p{Zl}\p{Zp}]/gu, (hidden) =>
      hidden.replace(/[^]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`),
    );
  });
}

/** Whether a text looks like JSON from its first character, however long it is. */
export function seemsJson(text: string): boolean {
  return /^\s*[{["]/.test(text);
}

/** Whether the text is an object or a list: what is worth laying out. */
export function isStructure(text: string): boolean {
  return /^\s*[{[]/.test(text) && isJson(text);
}

/** What a payload says as JSON; undefined where it is none. */
export function jsonOf(payload: Payload): unknown {
  try {
    return typeof payload === "string" ? JSON.parse(payload) : undefined;
  } catch {
    return undefined;
  }
}

/** Whether JSON.parse takes the text. */
export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

function kindOf(lexeme: string, next: string | undefined): TokenKind {
  if (lexeme.startsWith('"')) return next === ":" ? "key" : "string";
  if (/^[{}[\],:]$/.test(lexeme)) return "punctuation";
  return /^[-\d]/.test(lexeme) ? "number" : "literal";
}
