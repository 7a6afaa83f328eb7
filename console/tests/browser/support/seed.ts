/** Data as a shop would have it; always the same. */

import { execFile, spawn, type ChildProcess } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { type Api, type Broker, PYTHON, REPOSITORY } from "./broker";

const CITIES = ["Lisboa", "Kraków", "Graz", "Utrecht", "Bergen", "Nantes"];
const STATES = ["placed", "paid", "shipped"];

/** A linear congruential generator: the tests count on what it says. */
function generator(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state * 1_664_525 + 1_013_904_223) >>> 0;
    return state / 2 ** 32;
  };
}

export const ORDER_COUNT = 1500;

export async function seed(broker: Broker): Promise<void> {
  const topics: [string, number, Record<string, string>][] = [
    ["orders", 3, { "retention.ms": "30d" }],
    ["payments", 4, {}],
    ["page-views", 8, { "retention.ms": "1d" }],
    ["sensor-readings", 2, {}],
    ["users.changelog", 1, { "cleanup.policy": "compact" }],
    ["emails.outgoing", 1, {}],
    ["empty", 1, {}],
  ];
  for (const [name, partitions, settings] of topics) await broker.call("POST", "/topics", { name, partitions, settings });
  await Promise.all([seedOrders(broker), seedOthers(broker), seedPlain(broker)]);
  await seedGroups(broker);
}

async function seedOrders(broker: Broker): Promise<void> {
  const random = generator(7);
  const pick = <T>(from: readonly T[]) => from[Math.floor(random() * from.length)]!;
  const now = Date.now();
  const records = Array.from({ length: ORDER_COUNT }, (_, index) => {
    const customer = `customer-${1000 + Math.floor(random() * 40)}`;
    const items = Array.from({ length: 1 + Math.floor(random() * 3) }, () => ({
      sku: `SKU-${100 + Math.floor(random() * 900)}`,
      count: 1 + Math.floor(random() * 4),
    }));
    return {
      key: customer,
      timestamp_ms: now - (ORDER_COUNT - index) * 2100,
      value: {
        order: 48_000 + index,
        customer,
        status: pick(STATES),
        total: Math.round(random() * 30_000) / 100,
        currency: "EUR",
        city: pick(CITIES),
        items,
        express: random() < 0.2,
        note: null,
      },
      headers: { "trace-id": Math.floor(random() * 2 ** 48).toString(16).padStart(12, "0"), source: "checkout" },
    };
  });
  await produce(broker, "orders", records);
}

async function seedOthers(broker: Broker): Promise<void> {
  const random = generator(8);
  const bytes = (size: number) => ({ base64: Buffer.from(Array.from({ length: size }, () => random() * 256)).toString("base64") });
  const many = (count: number, record: (index: number) => unknown) => Array.from({ length: count }, (_, index) => record(index));
  await produce(broker, "payments", many(4000, (index) => ({ key: `${index}`, value: { payment: index, amount: index * 3 } })));
  await produce(broker, "page-views", many(6000, (index) => ({ key: `session-${index % 97}`, value: `GET /products/${index % 50} 200 ${index % 400} ms` })));
  await produce(broker, "sensor-readings", many(900, () => ({ key: bytes(2), value: bytes(48) })));
  await produce(
    broker,
    "users.changelog",
    many(300, (index) => ({ key: `user-${index}`, value: index % 7 === 6 ? null : `{"id":1234567890123456${7000 + index},"name":"User ${index}"}` })),
  );
}

async function seedPlain(broker: Broker): Promise<void> {
  const lines = Array.from({ length: 800 }, (_, index) => `PRODUCE greetings hello number ${index}, said by nc`);
  const log = Array.from({ length: 400 }, (_, index) => `PRODUCE nginx.access 10.0.0.${index % 255} - - "GET /health HTTP/1.1" 200 ${index}`);
  await broker.say([...lines, ...log]);
}

async function seedGroups(broker: Broker): Promise<void> {
  const commit = (group: string, topic: string, offsets: number[]) =>
    broker.call("PUT", `/groups/${group}/offsets`, { offsets: offsets.map((offset, partition) => ({ topic, partition, offset })) });
  await commit("billing", "payments", [900, 950, 860, 980]);
  await commit("archive", "orders", [480, 470, 460]);
  await commit("archive", "greetings", [12_000]);
  await commit("page-view-stats", "page-views", [700, 650, 610, 720, 690, 640, 700, 655]);
}

const TEMPLATE_ERROR = `UndefinedError: 'total' is undefined
Traceback (most recent call last):
  File "/app/shop/mail.py", line 41, in deliver
    body = render("invoice.html", job.value)
           ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/app/shop/templates.py", line 18, in render
    return environment.get_template(name).render(fields)
           ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
  File "/app/shop/templates/invoice.html", line 12, in top-level template code
    <td>{{ total | money }}</td>
jinja2.exceptions.UndefinedError: 'total' is undefined`;

/** A queue with jobs in every state, on a topic of its own. */
export async function seedQueue(broker: Api, topic = "emails"): Promise<void> {
  const queue = `/groups/mailers/queues/${topic}`;
  const names = ["ada", "grace", "linus", "barbara", "edsger", "margaret", "dennis", "radia"];
  const email = (index: number) => ({ key: names[index % 8], value: { to: `${names[index % 8]}@example.com`, invoice: 7000 + index } });
  await produce(broker, topic, Array.from({ length: 140 }, (_, index) => ({ ...email(index), delay_ms: index < 128 ? 0 : index * 60_000 })));
  const take = async (worker: string) =>
    (await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?worker=${worker}&lock_ms=3600000`)).jobs[0]!.receipt;
  const reasons = ["550 mailbox does not exist", "552 mailbox is full", TEMPLATE_ERROR];
  for (let index = 0; index < 7; index += 1) await broker.call("POST", `${queue}/reject`, { receipt: await take("mail-1"), reason: reasons[index % 3] });
  await broker.call("POST", `${queue}/retry`, { receipt: await take("mail-1"), reason: "421 try again later", delay_ms: 600_000 });
  for (const worker of ["mail-1", "mail-1", "mail-2", "mail-3"]) await take(worker);
}

/** Register an Avro schema. */
export async function register(broker: Api, subject: string, schema: unknown, references: unknown[] = []): Promise<void> {
  await broker.call("POST", `/subjects/${encodeURIComponent(subject)}/versions`, { schema: JSON.stringify(schema), references });
}

/** Three versions of the schema of orders, the last of which refers to another subject. */
export async function seedRegistry(broker: Api): Promise<void> {
  const record = (name: string, fields: unknown[]) => ({ type: "record", name, namespace: "shop", fields });
  const text = (name: string) => ({ name, type: "string" });
  const optional = (name: string, type: string) => ({ name, type: ["null", type], default: null });
  const order = (total: string, ...more: unknown[]) =>
    record("Order", [
      { name: "order", type: "long" },
      text("customer"),
      { name: "status", type: { type: "enum", name: "Status", symbols: ["placed", "paid", "shipped"] } },
      { name: "items", type: { type: "array", items: record("Item", [text("sku"), { name: "count", type: "int" }]) } },
      { name: "total", type: total },
      ...more,
    ]);
  const currency = { ...text("currency"), default: "EUR" };
  await register(broker, "shop.Address", record("Address", ["street", "city", "country"].map(text)));
  await register(broker, "orders-key", { type: "string" });
  await register(broker, "orders-value", order("float", optional("fax", "string")));
  await broker.call("PUT", "/config/orders-value", { compatibility: "BACKWARD_TRANSITIVE" });
  await register(broker, "orders-value", order("float", currency, optional("fax", "string")));
  const address = { name: "shop.Address", subject: "shop.Address", version: 1 };
  await register(broker, "orders-value", order("double", currency, optional("shipping", "shop.Address")), [address]);
}

async function produce(broker: Api, topic: string, records: unknown[]): Promise<void> {
  await broker.call("POST", `/topics/${topic}/records`, { records });
}

/** Consumers of a group that stay until `stop` is called; null without a Kafka client to run them. */
export async function members(broker: Broker, group: string, topic: string, count: number): Promise<{ stop: () => void } | null> {
  const script = join(REPOSITORY, "tests/integration/console/member.py");
  const process: ChildProcess = spawn(PYTHON, [script, String(broker.port), group, topic, String(count)], {
    stdio: ["pipe", "pipe", "ignore"],
  });
  const assigned = await new Promise<boolean>((resolve) => {
    process.stdout!.once("data", () => resolve(true));
    process.once("exit", () => resolve(false));
  });
  return assigned ? { stop: () => process.stdin!.end() } : null;
}

/** Tasks in two queues, with jobs in every state. Each of the `rounds` sends some mails, and two payments of which one is retried. */
export async function seedTasks(broker: Api, rounds = 1): Promise<void> {
  const names = ["Zoë García", "Ada Okafor", "Lin Wei", "Tom Berg"];
  const enqueue = (queue: string, task: string, args: unknown[], kwargs: object, fields: object = {}) =>
    broker.call("POST", `/topics/tasks.queue.${queue}/records`, { records: [{ value: { task, id: crypto.randomUUID(), args, kwargs }, ...fields }] });
  const take = async (queue: string, worker: string) => {
    const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `/groups/tasks/queues/tasks.queue.${queue}/take?worker=${worker}&lock_ms=3600000`);
    return (verb: string, body: object = {}) => broker.call("POST", `/groups/tasks/queues/tasks.queue.${queue}/${verb}`, { receipt: taken.jobs[0]!.receipt, ...body });
  };

  for (let round = 0; round < rounds; round += 1) {
    for (const [index, name] of names.entries()) {
      await enqueue("default", "shop.send_receipt", [48_000 + 4 * round + index], { to: name });
      await (await take("default", "web-1:4711"))("done", { result: "sent" });
    }
    await enqueue("payments", "shop.charge_card", [48_000 + round], { cents: 1990 });
    await (await take("payments", "web-1:4711"))("retry", { delay_ms: 0, reason: "TimeoutError: the bank did not answer\n  in charge_card" });
    await (await take("payments", "web-2:3802"))("done", { result: { charged: true } });
    await enqueue("payments", "shop.charge_card", [49_000 + round], { cents: 450 });
    await (await take("payments", "web-2:3802"))("done");
  }
  await enqueue("payments", "shop.charge_card", [50_001], { cents: 12_900 });
  await (await take("payments", "web-2:3802"))("reject", { reason: "CardDeclined: insufficient funds" });
  await enqueue("payments", "shop.refund", [47_312], {});
  await take("payments", "web-2:3802");
  await enqueue("default", "reports.export", [], { month: "2026-01" }, { dedup_id: "export" });
  await take("default", "web-1:4711");
  await enqueue("default", "reports.export", [], { month: "2026-01" }, { dedup_id: "export" });
  await enqueue("default", "shop.send_reminder", [48_003], { to: names[3] }, { delay_ms: 3_600_000 });
}

const BILLING = `
import sys, time, logmq
mq = logmq.Client(sys.argv[1], application=None if sys.argv[2] == "tasks" else sys.argv[2])

class CardDeclined(Exception): pass

def price(currency):
    return {"EUR": 1990}[currency]

@mq.task(name="shop.charge_card", max_attempts=1)
def charge_card(order: int, currency: str = "EUR", card: str = "good") -> int:
    if card == "declined":
        raise CardDeclined("insufficient funds")
    return price(currency)

good, declined, broken = map(int, sys.argv[4:])
for number in range(good + declined + broken):
    charge_card.enqueue(52_000 + number, "CHF" if number < broken else "EUR", "declined" if number >= good + broken else "good")
mq.work(timeout=0, release=sys.argv[3])
`;

/** A real worker of a release runs some new jobs. Only Python's workers have releases. */
export async function deploy(broker: { url: string }, application: string, release: string, jobs: { good: number; declined: number; broken: number }): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), "logmq-release-"));
  const program = join(directory, "billing.py");
  try {
    await writeFile(program, BILLING);
    const counts = [jobs.good, jobs.declined, jobs.broken].map(String);
    await promisify(execFile)(PYTHON, [program, new URL(broker.url).host, application, release, ...counts], { timeout: 60_000 });
  } finally {
    await rm(directory, { recursive: true });
  }
}
