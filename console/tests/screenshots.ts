/** Screenshots of every screen for the documentation: light and dark, at a desk and on a phone. `npm run screenshots` */

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readdirSync } from "node:fs";
import { connect } from "node:net";
import { resolve } from "node:path";
import { expect, inject, test } from "vitest";
import { type Api, Broker, callAt, PYTHON } from "./browser/support/broker";
import { pretendCluster } from "./browser/support/cluster";
import { type Console, DESKTOP, openConsole, PHONE } from "./browser/support/console";
import { seedQueue, seedRegistry, seedTasks } from "./browser/support/seed";

const IMAGES = process.env["IMAGES"] ?? resolve(import.meta.dirname, "../../docs/images");
const FROM = Number(new URL(inject("url")).port);

type Shot = [name: string, hash: string, prepare?: (view: Console) => Promise<void>];

const openFourth = (view: Console) => view.rows("Messages").nth(3).click();

const SHOTS: Shot[] = [
  ["topics", "#/topics"],
  ["queues", "#/queues"],
  ["queue", "#/queues/mailers/emails/failed"],
  ["queue-job", "#/queues/mailers/emails/failed?job=0-2"],
  ["queue-search", "#/queues/mailers/emails/failed?search=mailbox"],
  ["queue-paused", "#/queues/resizers/thumbnails"],
  ["queue-workers", "#/queues/mailers/emails/workers"],
  ["queue-schedules", "#/queues/mailers/emails/schedules"],
  ["queue-group", "#/groups/mailers"],
  ["jobs", "#/tasks/jobs", (view) => view.rows("Jobs").first().waitFor()],
  ["job-history", "#/tasks/jobs?task=shop.charge_card&state=done", (view) => view.rows("Jobs").getByText("2 attempts").first().click()],
  ["workers", "#/tasks/workers"],
  ["subjects", "#/schemas"],
  ["schema", "#/schemas/payments-value"],
  ["schema-changes", "#/schemas/orders-value/3?since=1", (view) => view.page.getByText(/backward/i).first().waitFor()],
  ["topic-schemas", "#/topics/orders/schemas"],
  ["messages", "#/topics/orders"],
  ["message", "#/topics/orders", openFourth],
  ["hex", "#/topics/sensor-readings", openFourth],
  [
    "search",
    "#/topics/orders?search=utrecht",
    (view) => view.page.getByText(/ found, /).waitFor(),
  ],
  ["live", "#/topics/page-views?from=live", (view) => view.page.waitForTimeout(5000)],
  ["partitions", "#/topics/page-views/partitions"],
  ["readers", "#/topics/orders/groups"],
  ["topic-settings", "#/topics/orders/settings"],
  [
    "produce",
    "#/topics/orders",
    async ({ page }) => {
      await page.getByRole("button", { name: "Produce" }).click();
      await page.getByRole("radio", { name: "JSON" }).check();
      await page.getByLabel("Value", { exact: true }).fill('{\n  "order": 50001,\n  "customer": "customer-1003",\n  "status": "placed"\n}');
      await page.getByLabel("Key").fill("customer-1003");
      await page.getByRole("button", { name: "Add header" }).click();
      await page.getByLabel("Name of header 1").fill("trace-id");
      await page.getByLabel("Value of header 1").fill("4bf92f3577b34da6");
      await page.keyboard.press("Control+Enter");
      await page.getByText(/^Stored at/).waitFor();
    },
  ],
  ["groups", "#/groups"],
  ["group", "#/groups/fulfilment"],
  [
    "reset",
    "#/groups/billing",
    async ({ page }) => {
      await page.getByRole("button", { name: "Reset offsets" }).click();
      await page.getByRole("radio", { name: "Latest" }).check();
      await page.getByRole("button", { name: "Preview" }).click();
      await page.getByRole("table").waitFor();
    },
  ],
  ["users", "#/access"],
  ["rules", "#/access/rules"],
  ["quotas", "#/access/quotas"],
  ["settings", "#/settings"],
  // The last one: from here on the broker is taken for one of three.
  [
    "cluster",
    "#/cluster",
    async (view) => {
      await pretendCluster(view);
      await view.page.reload();
      await view.page.getByText(/last minute$/).first().waitFor();
      await view.page.waitForTimeout(4000);
    },
  ],
];

async function read(count: number): Promise<void> {
  await (await fetch(`${inject("url")}/topics/orders/records?offset=-${count}&count=${count}`)).arrayBuffer();
}

/** The directory is one for tests; a reader should see one as it usually is. */
async function hideDirectory({ page }: Console): Promise<void> {
  await page.route("**/broker", async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: { ...(await response.json()), data_dir: "/var/lib/logmq" } });
  });
}

/** An hour of work instead of the few seconds that the broker has run. */
async function pretendHistory({ page }: Console): Promise<void> {
  const done = Array.from({ length: 90 }, (_, minute) => Math.round(210 + 70 * Math.sin(minute / 7) + 25 * Math.sin(minute * 1.7)));
  const failed = done.map((_, minute) => (minute > 66 && minute < 73 ? 30 + ((minute * 17) % 40) : Number(minute % 11 === 0)));
  await page.route("**/history", (route) => route.fulfill({ json: { start_ms: Date.now() - 89 * 60_000, interval_ms: 60_000, done, failed } }));
}

/** Several queues, some of which need attention. */
async function seedQueues(broker: Api): Promise<void> {
  await seedQueue(broker);
  const send = (topic: string, count: number, record: (index: number) => unknown) =>
    broker.call("POST", `/topics/${topic}/records`, { records: Array.from({ length: count }, (_, index) => record(index)) });
  await send("thumbnails", 340, (index) => ({ value: { image: `uploads/${5200 + index}.jpg`, width: 640 }, priority: [0, 10, 0, 0, -5, 0, 0][index % 7] }));
  await broker.call("PUT", "/groups/resizers/queues/thumbnails");
  await broker.call("POST", "/groups/resizers/queues/thumbnails/pause");
  await send("webhooks", 2, (index) => ({ value: { event: "order.paid", order: 48_000 + index } }));
  await broker.call("POST", "/groups/notifiers/queues/webhooks/take?worker=hooks-1&count=2&lock_ms=3600000");
  await broker.call("PATCH", "/groups/notifiers/settings", { settings: { "queue.rate.limit": "20" } });
  await broker.call("PUT", "/topics/emails/schedules/daily-digest", { value: { kind: "digest" }, cron: "0 7 * * *", timezone: "Europe/Berlin" });
  await broker.call("PUT", "/topics/emails/schedules/reminders", { value: { kind: "reminders" }, every_ms: 3_600_000 });
}

/** Lines by the text protocol and reads by HTTP, so that there is something to draw. */
function traffic(): { stop: () => void } {
  const lines = (count: number) =>
    Array.from({ length: count }, (_, index) => `PRODUCE page-views/${index % 8} GET /products/${(index * 7) % 50} 200 ${(index * 13) % 400} ms\n`).join("");
  const socket = connect(FROM, "127.0.0.1").resume();
  const began = Date.now();
  const timer = setInterval(() => {
    const seconds = (Date.now() - began) / 1000;
    const count = Math.round(900 + 320 * Math.sin(seconds / 9) + 160 * Math.sin(seconds / 2.3) + 60 * Math.random());
    for (let from = 0; from < count; from += 150) socket.write(lines(Math.min(150, count - from)));
    if (Math.random() < 0.7) void read(Math.round(200 + 200 * Math.random()));
  }, 100);
  return { stop: () => (clearInterval(timer), socket.destroy()) };
}

/** Fewer colours, a third of the size: nobody sees the difference. */
function shrink(): void {
  const images = readdirSync(IMAGES).filter((name) => name.startsWith("console-")).map((name) => `${IMAGES}/${name}`);
  execFileSync("pngquant", ["--force", "--ext", ".png", "--strip", "--speed", "1", ...images]);
}

async function shoot(shots: Shot[], url: string): Promise<void> {
  const only = process.env["ONLY"]?.split(",");
  await Promise.all(
    (["light", "dark"] as const).flatMap((scheme) =>
      ([["desktop", DESKTOP], ["phone", PHONE]] as const).map(async ([device, size]) => {
        const view = await openConsole({ scheme, size, url });
        await hideDirectory(view);
        await pretendHistory(view);
        await view.goto("#/");
        for (const [name, hash, prepare] of shots) {
          if (only && !only.includes(name)) continue;
          await view.goto(hash);
          await view.page.waitForTimeout(500);
          await expect.poll(() => view.page.getByText("Loading…").count()).toBe(0);
          await prepare?.(view);
          await view.page.mouse.move(0, 0);
          await view.page.waitForTimeout(300);
          await view.page.screenshot({ path: `${IMAGES}/console-${name}-${scheme}-${device}.png` });
          await view.page.keyboard.press("Escape");
        }
        await view.page.unrouteAll({ behavior: "ignoreErrors" });
      }),
    ),
  );
}

const PAYMENT = `syntax = "proto3";
package shop;

// One attempt to pay for an order.
message Payment {
  int64 order = 1;
  int64 cents = 2;
  repeated string notes = 3;
}
`;

test("every screen", async () => {
  mkdirSync(IMAGES, { recursive: true });
  const broker: Api = { call: (method, path, body) => callAt(inject("url"), method, path, body) };
  await seedQueues(broker);
  await seedTasks(broker, 12);
  await seedRegistry(broker);
  await broker.call("POST", "/subjects/payments-value/versions", { schemaType: "PROTOBUF", schema: PAYMENT });
  const { stop } = traffic();
  await shoot(SHOTS, inject("url"));
  stop();
  shrink();
});

const clickButton = (name: string) => (view: Console) => view.page.getByRole("button", { name }).click();

const INCIDENT: Shot[] = [
  ["overview", "#/", (view) => view.page.waitForTimeout(6000)],
  ["overview-figures", "#/", (view) => view.page.getByText("Charts appear once").scrollIntoViewIfNeeded()],
  ["job-topics", "#/topics", clickButton("Show")],
  ["tasks", "#/tasks", (view) => view.rows("Failures").first().waitFor()],
  ["task-list", "#/tasks", (view) => view.rows("Tasks").last().scrollIntoViewIfNeeded()],
  ["task", "#/tasks?task=shop.charge_card"],
  ["failure", "#/tasks", (view) => view.rows("Failures").first().click()],
  ["retry-release", "#/tasks?release=v42", clickButton("Retry failed…")],
  ["run-now", "#/tasks?task=shop.close_books", clickButton("Run now…")],
  [
    "run-again",
    "#/tasks/jobs?state=failed",
    async (view) => {
      await view.rows("Jobs").first().click();
      await clickButton("Run again…")(view);
      await view.page.getByRole("button", { name: "Run again", exact: true }).click();
      await view.page.getByText("Enqueued again as").waitFor();
      await view.page.getByRole("button", { name: "Run again…" }).waitFor();
    },
  ],
];

test("an incident", async () => {
  const program = spawn(PYTHON, [resolve(import.meta.dirname, "incident.py")], { stdio: ["pipe", "pipe", "inherit"] });
  try {
    const [address] = await once(program.stdout, "data");
    await shoot(INCIDENT, `http://${String(address).trim()}`);
  } finally {
    program.stdin.end();
  }
  shrink();
});

/** Imports that are done, have failed, and are stuck behind a paused queue. Returns the root of the last. */
async function seedTrees(broker: Api): Promise<string> {
  const path = (queue: string) => `/groups/tasks/queues/tasks.queue.${queue}`;
  let root = "";
  for (const [folder, age_min, done, failed, pending] of [["acme/2026-05", 190, 24, 0, 0], ["globex/2026-06", 75, 15, 2, 0], ["initech/2026-06", 42, 9, 1, 5]] as const) {
    root = crypto.randomUUID();
    const job = (task: string, id: string, argument: string) => ({ value: { task, id, args: [argument] }, headers: { "logmq-job-tree": root }, timestamp_ms: Date.now() - age_min * 60_000 });
    const files = Array.from({ length: done + failed + pending }, (_, index) => job("shop.parse_file", crypto.randomUUID(), `orders-${index + 1}.csv`));
    await broker.call("POST", "/topics/tasks.queue.imports/records", { records: [job("shop.import_folder", root, folder), ...files] });
    for (let index = 0; index <= done + failed; index += 1) {
      const { receipt } = (await broker.call<{ jobs: { receipt: string }[] }>("POST", `${path("imports")}/take?timeout_ms=20000`)).jobs[0]!;
      await (index <= done ? broker.call("POST", `${path("imports")}/done`, { receipt }) : broker.call("POST", `${path("imports")}/reject`, { receipt, reason: "ValueError: the column 'sku' is missing" }));
    }
  }
  await broker.call("POST", `${path("imports")}/pause`);
  return root;
}

test("trees", async () => {
  const broker = await Broker.start();
  const root = await seedTrees(broker);
  const shots: Shot[] = [
    ["trees", "#/tasks/trees", (view) => view.rows("Trees").first().waitFor()],
    ["tree", `#/tasks/jobs?tree=${root}`, (view) => view.rows("Jobs").first().waitFor()],
    ["retry-tree", `#/tasks/jobs?tree=${root}`, clickButton("Retry tree…")],
  ];
  await shoot(shots, broker.url);
  await broker.remove();
  shrink();
});

test("an empty broker", async () => {
  const broker = await Broker.start();
  for (const scheme of ["light", "dark"] as const) {
    const view = await openConsole({ scheme, url: broker.url });
    await view.goto("#/");
    await view.page.waitForTimeout(1500);
    await view.page.screenshot({ path: `${IMAGES}/console-first-${scheme}-desktop.png` });
  }
  await broker.remove();
  expect(true).toBe(true);
});

test("a broker that asks who it is", async () => {
  const broker = await Broker.start(0, ["--authentication", "required"], { alice: "correct horse battery" });
  for (const [scheme, device, size] of [["light", "desktop", DESKTOP], ["dark", "phone", PHONE]] as const) {
    const view = await openConsole({ scheme, size, url: broker.url });
    await view.goto("#/");
    await view.page.waitForTimeout(500);
    await view.page.screenshot({ path: `${IMAGES}/console-login-${scheme}-${device}.png` });
  }
  await broker.remove();
  expect(true).toBe(true);
});
