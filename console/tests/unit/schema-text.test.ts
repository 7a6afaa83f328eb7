import { expect, test } from "vitest";
import { coloured, compare, folded, linesOf } from "../../src/logic/schema-text";

const ID = { name: "id", type: "long" };
const NOTE = { name: "note", type: ["null", "string"], default: null };
const CITY = { name: "city", type: "string", doc: "ends with {" };
const record = (...fields: unknown[]) => JSON.stringify({ type: "record", name: "Order", fields });
const SIGNS = { same: " ", added: "+", removed: "-" };

test("JSON is laid out with a line for each field, whatever its spacing was, and numbers keep their digits", () => {
  expect(linesOf(record(ID, NOTE))).toEqual([
    "{",
    '  "type": "record",',
    '  "name": "Order",',
    '  "fields": [',
    '    {"name": "id", "type": "long"},',
    '    {"name": "note", "type": ["null", "string"], "default": null}',
    "  ]",
    "}",
  ]);
  expect(linesOf('{ "maximum":\n9223372036854775807, "enum": [ ] }')).toEqual(['{"maximum": 9223372036854775807, "enum": []}']);
  expect(linesOf("message A {\r\n  int32 a = 1;\r\n}\n")).toEqual(["message A {", "  int32 a = 1;", "}"]);
});

test("a field added at the end is one added line, and distant lines are folded", () => {
  const rows = folded(compare(linesOf(record(ID, NOTE)), linesOf(record(ID, NOTE, CITY))));
  expect(rows.map((row) => (typeof row === "number" ? row : `${SIGNS[row.kind]}${row.before}/${row.after}`))).toEqual(
    [3, " 4/4", " 5/5", " 6/6", "+null/7", " 7/8", " 8/9"],
  );
});

test.each([10, 2000])("a comparison has all lines of both texts when %i of them differ", (count) => {
  const before = Array.from({ length: 4000 }, (_, index) => `line ${index}`);
  const after = before.map((line, index) => (index < count ? `${line} changed` : line));
  const rows = compare(before, after);
  expect(rows.filter((row) => row.kind !== "added").map((row) => row.text)).toEqual(before);
  expect(rows.filter((row) => row.kind !== "removed").map((row) => row.text)).toEqual(after);
});

test("colours leave the text as it is", () => {
  const line = '  repeated string a1 = 2 [default = "x // \\" y"]; // note';
  expect(coloured(line).map(([, text]) => text).join("")).toBe(line);
  expect(coloured(line).map(([kind]) => kind).filter((kind) => kind !== "text")).toEqual(["literal", "number", "string", "punctuation"]);
});
