import { expect, test } from "vitest";
import { canRunAgain, taskOf } from "../../src/logic/tasks";

const ofValue = (value: string) => taskOf({ key: null, value, headers: [] });
const ofCelery = (headers: unknown, value = "") => taskOf({ key: null, value, headers: [{ name: "celery", value: JSON.stringify({ headers }) }] });

test("a Django task keeps its arguments as they were written", () => {
  const value = String.raw`{"task":"shop.bill","args":[9007199254740993,NaN,"a\",]'"],"kwargs":{"to":["Garc\u00eda",1.0]},"id":"5f","enqueued_at":null}`;
  expect(ofValue(value)).toEqual({ name: "shop.bill", id: "5f", arguments: String.raw`9007199254740993, NaN, "a\",]'", to=["García",1.0]` });
  expect(ofValue('{"task": "shop.sweep"}')?.arguments).toBe("");
});

test.each(['{"task": "buy milk"}', '{"task": "a.b", "to": "me"}', '{"task": 1}', '{"task": "a.b"', '{"task": "a.b"} and more', '["task"]', 'a "task"'])(
  "%s is not a task",
  (value) => expect(ofValue(value)).toBeNull(),
);

test.each([
  ["(7,)", "{}", "7"],
  ["[1, (2, 3)]", "{'to': 'it\\'s, ok'}", "1, (2, 3), to='it\\'s, ok'"],
  ["<hidden>", "{'a': 'cut...', ...}", "<hidden>, {'a': 'cut...', ...}"],
  [undefined, undefined, null],
])("Celery's arguments %s and %s", (argsrepr, kwargsrepr, expected) => {
  expect(ofCelery({ task: "bill", argsrepr, kwargsrepr })?.arguments).toBe(expected);
});

test("without a name in Celery's headers, the value decides", () => {
  expect([null, 7, { task: {} }].map((headers) => ofCelery(headers))).toEqual([null, null, null]);
  expect(ofCelery({}, '{"task": "bill", "args": [7], "retries": 0}')).toMatchObject({ name: "bill", arguments: "7" });
});

test.each(["\t:", "\t: ", "\t:\t", "\t:\t "])("the mark %j of an unset field is not shown, and a string like it is", (mark) => {
  const value = `{"task":"shop.ship","args":[{"floor"${mark}null,"note":"\\"\\t: "}],"kwargs":{"to":{"zip"${mark}1}}}`;
  expect(ofValue(value)?.arguments).toBe(String.raw`{"floor":null,"note":"\"\t: "}, to={"zip":1}`);
});

test("only a job of @mq.task that has ended and still has its message can run again", () => {
  const queue = { group: "shop", topic: "shop.queue.default" };
  const record = { key: null, value: '{"task":"ship","kwargs":{"queue_name":1}}', headers: [] };
  const job = { state: "finished", in_queue: false, task: "ship", record } as const;
  const states = ["ready", "delayed", "waiting", "running", "cancelled", "failed"] as const;
  expect(states.filter((state) => canRunAgain(queue, { ...job, state, in_queue: true }))).toEqual(["failed"]);
  expect(canRunAgain(queue, job)).toBe(true);

  const ofDjango = { ...record, value: '{"task":"ship","queue_name":"default"}' };
  const ofCelery = { ...record, headers: [{ name: "celery", value: "{}" }] };
  expect([null, ofDjango, ofCelery].map((other) => canRunAgain(queue, { ...job, record: other }))).toEqual([false, false, false]);
  expect(canRunAgain(queue, { ...job, task: null })).toBe(false);
  expect(canRunAgain({ ...queue, topic: "emails" }, job)).toBe(false);
});
