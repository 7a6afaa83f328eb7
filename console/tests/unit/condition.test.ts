import { expect, test } from "vitest";
import { meets, parseCondition, parseExactly, textWithin } from "../../src/logic/condition";

const ORDER = {
  id: 7,
  customer: { id: "00123", name: 'Ann "A"' },
  total: 99.5,
  placed: "2026-01-31T14:30",
  items: [{ sku: "SKU-1" }, { sku: "SKU-22" }],
  tags: ["new", "eu"],
  note: null,
};

test.each<[string, boolean]>([
  ["id = 7", true],
  ["id=7.0", true],
  ["id != 7", false],
  ["customer.id = 00123", true],
  ["customer.id = 123", false],
  ['customer.name = "Ann \\"A\\""', true],
  ["customer.name contains ann", true],
  ["total > 100", false],
  ["total >= 99.5", true],
  ["total < 1000", true],
  ["placed > 2026-01-30", true],
  ["placed > 7", false],
  ["items.sku = SKU-22", true],
  ["items.0.sku = SKU-22", false],
  ["items.1.sku = SKU-22", true],
  ["tags = eu", true],
  ["note = null", true],
  ["missing != 1", false],
  ["total = 99.50", true],
  ["id == 7", true],
  ["id <> 7", false],
  ["items.sku = 'SKU-1'", true],
  ["total > 90 and id = 7", true],
  ["total > 90 AND id = 8", false],
  ["id = 7 && tags = 'eu' and note = null", true],
  ['tags = "new and old"', false],
  ["tags.length = 2", false],
])("%s: %s", (text, expected) => {
  expect(meets(parseExactly(JSON.stringify(ORDER)), parseCondition(text)!)).toBe(expected);
});

test("ids with more digits than a number has are told apart", () => {
  expect(meets({ id: "12345678901234567890" }, parseCondition("id = 12345678901234567891")!)).toBe(false);
  expect(meets({ id: "9007199254740993" }, parseCondition("id = 9007199254740992.0")!)).toBe(false);
  expect(meets({ id: "9007199254740993" }, parseCondition("id > +9007199254740992")!)).toBe(true);
  const stored = parseExactly('{"id": 9007199254740993, "note": "9 \\" 1"}');
  const conditions = ["id = 9007199254740993", "id = 9007199254740992", "id > 9007199254740992", "id contains 993"];
  expect(conditions.map((text) => meets(stored, parseCondition(text)!))).toEqual([true, false, true, true]);
});

test.each(["a = 1 or b = 2", "a => 1", "a === 1", "a >", "a = 1 and", "a = war and peace", "a > 1, b = 2", "a = 'x", 'a = "x" y', "a > 1,000"])("%j is refused", (text) => {
  expect(parseCondition(text)?.problem).toEqual(expect.any(String));
});

test.each([
  ["100.50", ["100.5", "100.500", "1.005e2"]],
  ["12345678", ["12345678", "12345678.0", "1.2345678E7"]],
  ["0.000120", ["0.00012", "1.2e-4"]],
  ["100", ["100", "1e2"]],
])("the broker is asked for a text that each spelling of %s holds", (typed, spellings) => {
  const condition = parseCondition(`total = ${typed}`)!;
  for (const stored of spellings.map((number) => `{"total":${number}}`)) {
    expect(stored).toContain(textWithin(condition));
    expect(meets(parseExactly(stored), condition)).toBe(true);
  }
});

test.each(["utrecht", "two words", "<img src=x>", "=", "a contains", "contains x", "a b = 1"])("%j is a text", (text) => {
  expect(parseCondition(text)).toBeNull();
});

test("the broker looks for what a match surely holds as text", () => {
  const within = (text: string) => textWithin(parseCondition(text)!);
  expect(["customer.id = 7012", "customer.id > 7", 'name = "a\\"b"', "name contains ann"].map(within)).toEqual(["012", "id", "name", "ann"]);
});
