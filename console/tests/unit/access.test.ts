import { expect, test } from "vitest";
import type { AccessRule } from "../../src/api/access";
import { formOf, ruleOf, sentenceOf, type RuleForm } from "../../src/logic/access-rules";
import { parseSize, sizeText } from "../../src/logic/quantities";

const FORM: RuleForm = { permission: "allow", user: "alice", operation: "read", type: "topic", name: "orders", host: "" };
const RULE: AccessRule = {
  permission: "allow",
  principal: "User:alice",
  operation: "read",
  resource_type: "topic",
  resource_name: "orders",
  pattern_type: "literal",
  host: "*",
};

test.each<[Partial<RuleForm>, Partial<AccessRule>, string]>([
  [{}, {}, "alice may read the topic orders"],
  [{ name: "audit.*" }, { resource_name: "audit.", pattern_type: "prefixed" }, "alice may read every topic that begins with audit."],
  [{ name: "*", user: "*" }, { resource_name: "*", principal: "User:*" }, "Everybody may read every topic"],
  [
    { type: "cluster", name: "", operation: "all", permission: "deny" },
    { resource_type: "cluster", resource_name: "kafka-cluster", operation: "all", permission: "deny" },
    "alice may not do everything with the cluster",
  ],
  [{ host: "10.0.0.7" }, { host: "10.0.0.7" }, "alice may read the topic orders from 10.0.0.7"],
])("a rule is written, kept and said: %o", (form, rule, sentence) => {
  expect(ruleOf({ ...FORM, ...form })).toEqual({ ...RULE, ...rule });
  expect(formOf({ ...RULE, ...rule })).toEqual({ ...FORM, ...form });
  expect(sentenceOf({ ...RULE, ...rule })).toBe(sentence);
});

test("sizes are read and written as in the settings", () => {
  expect(["4096B", "64MB", "1.5 GiB", "10mib"].map(parseSize)).toEqual([4096, 64_000_000, 1_610_612_736, 10_485_760]);
  expect(["", "ten", "5 parsecs", "-1", "4096"].map(parseSize)).toEqual([null, null, null, null, null]);
  for (const size of [0, 1, 1024, 10_485_760, 1_500_000]) expect(parseSize(sizeText(size))).toBe(size);
});
