import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker, PYTHON } from "./support/broker";
import { type Console, openConsole, PHONE } from "./support/console";
import { seedQueue } from "./support/seed";

const MARKUP = '<img src=x onerror="globalThis.hacked = 1">';

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start();
});

afterAll(() => broker.remove());

/** Each test has a queue of its own. Returns its path in the API. */
async function queueOn(topic: string): Promise<string> {
  await seedQueue(broker, topic);
  return `/groups/mailers/queues/${topic}`;
}

const click = ({ page }: Console, name: string) => page.getByRole("button", { name, exact: true }).click();

test("the jobs of a queue are shown as text, retried and cancelled, and its settings changed", async () => {
  const queue = await queueOn("emails");
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?worker=${encodeURIComponent(MARKUP)}&count=2&lock_ms=3600000`);
  await broker.call("POST", `${queue}/reject`, { receipt: taken.jobs[0]!.receipt, reason: `${MARKUP}\n  in ${MARKUP}` });
  const view = await openConsole({ url: broker.url });
  const { page } = view;

  await view.goto("#/queues");
  await page.getByRole("link", { name: "emails for mailers" }).click();
  await click(view, "Next");
  await expect.poll(() => view.rows("Jobs").count()).toBe(14);
  await page.getByRole("main").getByRole("link", { name: /^Workers/ }).click();
  await page.getByRole("heading", { name: MARKUP }).waitFor();
  await page.getByRole("link", { name: /^Failed/ }).click();
  await view.rows("Jobs").getByText(MARKUP, { exact: true }).click();
  expect(await page.getByRole("dialog").locator(".failure pre").textContent()).toBe(`  in ${MARKUP}`);
  await page.getByRole("dialog").getByRole("button", { name: /^Retry job/ }).click();
  await expect.poll(() => view.rows("Jobs").count()).toBe(7);
  expect(await view.complaints()).toEqual([]);
  for (const size of [PHONE, { width: 740, height: 860 }]) {
    await page.setViewportSize(size);
    await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);
  }
  await click(view, "Cancel all…");
  await click(view, "Cancel 7 jobs");
  await page.getByText("No job is failed.").waitFor();
  expect(await broker.call("GET", queue)).toMatchObject({ ready: 115, delayed: 13, running: 5, failed: 0 });

  await page.getByLabel("More actions").click();
  await click(view, "Group settings");
  await page.getByRole("listitem").filter({ hasText: "share.delivery.count.limit" }).getByRole("button").click();
  await page.getByLabel("Value").fill("3");
  await page.keyboard.press("Enter");
  await page.getByText("set for this group").waitFor();
  expect(await page.evaluate(() => "hacked" in globalThis)).toBe(false);
});

test("the overview leads to failed jobs, a search narrows what is retried, and a link opens one job", async () => {
  const queue = await queueOn("invoices");
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/");
  await page.getByRole("link", { name: /^7 failed jobs invoices/ }).waitFor();
  expect(await view.complaints()).toEqual([]);
  await page.getByRole("link", { name: /^7 failed jobs invoices/ }).click();
  await page.getByRole("region", { name: "History" }).getByText("8 failed attempts").waitFor();
  await page.getByRole("searchbox").fill("MAILBOX IS FULL");
  await click(view, "Retry 2 jobs…");
  await click(view, "Retry 2 jobs");
  await page.getByText("No failed job contains this text.").waitFor();
  expect(await broker.call("GET", queue)).toMatchObject({ failed: 5 });

  await broker.call("POST", `${queue}/jobs/cancel`, { ids: ["0-0"] });
  await view.goto("#/groups/mailers/queues/invoices/dead?job=0-0"); // the older form of the address
  await page.getByRole("dialog", { name: "Job 0-0" }).getByText("cancelled", { exact: true }).waitFor();
});

test("a job is found by its id with its progress or result as text, and a running one is cancelled", async () => {
  const queue = "/groups/builders/queues/exports";
  await broker.call("POST", "/topics/exports/records", { records: [{ value: "sales" }, { value: "stock" }] });
  const { jobs } = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?count=2&lock_ms=3600000`);
  const [first, second] = jobs.map((job) => job.receipt);
  await broker.call("POST", `${queue}/progress`, { receipt: first, progress: { step: MARKUP } });
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  const part = (name: string) => page.getByRole("dialog").getByRole("region", { name }).locator("pre").textContent();

  await view.goto("#/queues/builders/exports/running");
  await page.getByRole("searchbox").fill("0-0");
  await page.keyboard.press("Enter");
  await expect.poll(() => part("Progress")).toContain(JSON.stringify(MARKUP));
  await broker.call("POST", `${queue}/progress`, { receipt: first, progress: 0.75 });
  await expect.poll(() => part("Progress")).toBe("0.75");
  const body = `{"receipt": "${first}", "result": {"id": 12345678901234567890, "name": ${JSON.stringify(MARKUP)}}}`;
  await fetch(`${broker.url}${queue}/done`, { method: "POST", headers: { "Content-Type": "application/json" }, body });
  await page.getByRole("dialog").getByText("done", { exact: true }).waitFor();
  expect(await part("Result")).toBe(`{\n  "id": 12345678901234567890,\n  "name": ${JSON.stringify(MARKUP)}\n}`);
  const [download] = await Promise.all([page.waitForEvent("download"), click(view, "Download result")]);
  expect(readFileSync(await download.path(), "utf8")).toContain("12345678901234567890");
  expect(await view.complaints()).toEqual([]);

  await page.keyboard.press("Escape");
  await page.getByRole("searchbox").fill("");
  await click(view, "Cancel job 0-1");
  await page.getByRole("dialog").getByRole("button", { name: "Cancel job 0-1" }).click();
  await view.rows("Jobs").getByText("cancelled").click();
  await page.getByText("its worker has yet to stop it").waitFor();
  await broker.call("POST", `${queue}/release`, { receipt: second });
  await page.getByRole("dialog").getByText("cancelled", { exact: true }).waitFor();
  expect(await page.evaluate(() => "hacked" in globalThis)).toBe(false);
});

test("a queue is paused, resumed and given a rate limit, and shows priorities and schedules", async () => {
  await broker.call("POST", "/topics/reports/records", { records: [{ value: "urgent", priority: 10 }] });
  await broker.call("PUT", "/topics/reports/schedules/yearly", { value: "sales", every_ms: 365 * 86_400_000 });
  const queue = "/groups/reporters/queues/reports";
  await broker.call("PUT", queue);
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/queues/reporters/reports");
  await view.rows("Jobs").getByText("priority 10").waitFor();
  await click(view, "Pause");
  await page.getByText("This queue is paused.").waitFor();
  await page.getByLabel("More actions").click();
  await click(view, "Rate limit…");
  await page.getByLabel("Jobs per second").fill("0.5");
  await page.keyboard.press("Enter");
  await page.getByText("limited to 30/min").waitFor();
  expect(await broker.call("GET", queue)).toMatchObject({ paused: true, rate_limit: 0.5 });
  await click(view, "Resume");
  await page.getByText("This queue is paused.").waitFor({ state: "detached" });
  await page.getByRole("main").getByRole("link", { name: "Schedules" }).click();
  await view.rows("Schedules").getByText("every 365 d").waitFor();
});

test("a double click retries one job, and found jobs that have finished since are skipped", async () => {
  const queue = await queueOn("letters");
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/queues/mailers/letters/failed");
  await click(view, "Retry job 0-0");
  await expect.poll(() => view.rows("Jobs").count()).toBe(6);
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });

  await page.getByRole("searchbox").fill("mailbox");
  await click(view, "Retry 4 jobs…");
  await page.getByRole("dialog").getByText("“mailbox”").waitFor();
  await broker.call("POST", `${queue}/jobs/cancel`, { ids: ["0-3"] });
  await click(view, "Retry 4 jobs");
  await page.getByText("Made 3 jobs ready; 1 job was no longer failed").waitFor();
  expect(await broker.call("GET", queue)).toMatchObject({ failed: 2 });
});

test("cancelling all jobs again after a lost response spares the jobs that came later", async () => {
  const queue = "/groups/printers/queues/labels";
  await broker.call("POST", "/topics/labels/records", { records: [{ value: "a" }, { value: "b" }] });
  await broker.call("PUT", queue);
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/queues/printers/labels");
  await click(view, "Cancel all…");
  await page.getByRole("button", { name: "Cancel 2 jobs" }).waitFor();
  await page.route("**/jobs/cancel", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await click(view, "Cancel 2 jobs");
  await page.getByRole("dialog").getByRole("alert").waitFor();
  await broker.call("POST", "/topics/labels/records", { records: [{ value: "later" }] });
  await page.getByRole("dialog").getByRole("button", { name: /^Cancel/ }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  expect(await broker.call("GET", queue)).toMatchObject({ ready: 1 });
});

test("a search starts again when its queue is recreated, and Enter opens a job whose value can be downloaded", async () => {
  const create = async (value: string) => {
    await broker.call("POST", "/topics/parcels/records", { records: [{ value }] });
    await broker.call("PUT", "/groups/packers/queues/parcels");
  };
  await create("old parcel");
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/queues/packers/parcels/ready?search=parcel");
  await view.rows("Jobs").getByText("old parcel").waitFor();
  await broker.call("DELETE", "/topics/parcels");
  await create("new parcel");
  await view.rows("Jobs").getByText("new parcel").waitFor();

  await page.getByRole("searchbox").fill("0-0");
  await page.keyboard.press("Enter");
  const [download] = await Promise.all([page.waitForEvent("download"), click(view, "Download value")]);
  expect(readFileSync(await download.path(), "utf8")).toBe("new parcel");
});

test("waits are measured by the broker's clock", async () => {
  await broker.call("POST", "/topics/faxes/records", { records: [{ value: "a" }] });
  await broker.call("PUT", "/groups/senders/queues/faxes");
  const view = await openConsole({ url: broker.url, anew: true });
  await view.page.clock.setSystemTime(Date.now() + 5.5 * 86_400_000);
  await view.goto("#/queues/senders/faxes");
  expect(await view.page.getByText("longest wait").textContent()).not.toContain("5 d");
});

test("a limit applies to one queue, and the group's limit returns when it is removed", async () => {
  for (const topic of ["texts", "calls"]) {
    await broker.call("POST", `/topics/${topic}/records`, { records: [{ value: "a" }] });
    await broker.call("PUT", `/groups/phones/queues/${topic}`);
  }
  await broker.call("PATCH", "/groups/phones/settings", { settings: { "queue.rate.limit": "20" } });
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  const change = async (limit: string, before: string, after: string) => {
    await page.getByLabel("More actions").click();
    await click(view, limit);
    const field = page.getByRole("dialog").getByRole("textbox");
    expect(await field.inputValue()).toBe(before);
    await field.fill(after);
    await page.keyboard.press("Enter");
    await field.waitFor({ state: "detached" });
  };
  await view.goto("#/queues/phones/texts");
  await change("Rate limit…", "", "2.5");
  await page.getByText("limited to 2.5/s").waitFor();
  expect(await broker.call("GET", "/groups/phones/queues/calls")).toMatchObject({ rate_limit: 20 });
  await change("Rate limit…", "2.5", "");
  await page.getByText("limited to 20/s").waitFor();
  await change("Concurrency limit…", "", "3");
  await view.goto("#/groups/phones/settings");
  await page.getByRole("listitem").filter({ hasText: "queue.max.in.progress:texts" }).getByText("set for this queue").waitFor();
});

test("a job without progress is named, shows its runs and its bookmark, and can start from the beginning", async () => {
  const queue = "/groups/readers/queues/books";
  await broker.call("POST", "/topics/books/records", { records: [{ value: "atlas" }] });
  for (const delay_ms of [1, 1, 1, 1, 1, 3_600_000]) {
    const { jobs } = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?timeout_ms=30000`);
    const { receipt } = jobs[0]!;
    await broker.call("POST", `${queue}/bookmark`, { receipt, bookmark: 12 });
    await broker.call("POST", `${queue}/release`, { receipt, delay_ms });
  }
  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");

  await view.goto("#/");
  await view.page.getByText("1 job without progress").click();
  await dialog.getByText("6 (6 snoozed, 0 interrupted)").waitFor();
  await expect.poll(() => dialog.getByRole("region", { name: "Bookmark" }).locator("pre").textContent()).toBe("12");
  await click(view, "Start from the beginning…");
  await click(view, "Restart job 0-0");
  await expect.poll(() => broker.call("GET", `${queue}/jobs/0-0`)).not.toHaveProperty("bookmark");
  await broker.call("DELETE", queue);
});

const SEND_TASKS = `
import sys, celery, logmq
from logmq.django.messages import Call, encode
address, markup = sys.argv[1:]
app = celery.Celery(broker=f"logmq://{address}")
app.send_task("shop.bill", [7], {"note": markup}, serializer="pickle", compression="zlib")
with logmq.Client(address) as client:
    client.topic("celery.queue.celery").send(encode(Call("shop.tasks.render", ["x" * 500_000], {"page": 2**53 + 1}, "5f3a")))
`;

test("tasks of Celery and Django are shown by name and arguments, also when they are pickled, large or failed", async () => {
  execFileSync(PYTHON, ["-c", SEND_TASKS, `127.0.0.1:${broker.port}`, MARKUP]);
  const queue = "/groups/celery/queues/celery.queue.celery";
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?count=2`);
  for (const { receipt } of taken.jobs) await broker.call("POST", `${queue}/reject`, { receipt, reason: "failed" });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/queues/celery/celery.queue.celery/failed");
  await view.rows("Jobs").getByText(`shop.bill 7, note='${MARKUP}'`).waitFor();
  await view.rows("Jobs").getByText("shop.tasks.render", { exact: true }).click();
  await view.page.getByRole("dialog").getByText("xxx…, page=9007199254740993").waitFor();
  expect(await view.page.evaluate(() => "hacked" in globalThis)).toBe(false);
});

test("all schedules are on one page with their messages, and those without a worker are marked", async () => {
  const yearly = { every_ms: 365 * 86_400_000 };
  await broker.call("PUT", "/topics/chores/schedules/sweep", { ...yearly, value: { task: "house.sweep", args: [3] }, priority: 5 });
  await broker.call("PUT", "/topics/forgotten/schedules/remind", { ...yearly, value: MARKUP });
  await broker.call("POST", "/topics/chores/records", { records: [{ value: "a" }] });
  await broker.call("POST", "/groups/cleaners/queues/chores/take?lock_ms=3600000");
  const view = await openConsole({ url: broker.url });
  const row = (name: string) => view.rows("Schedules").filter({ hasText: name });
  await view.goto("#/schedules");
  await row("remind").getByText("no worker").waitFor();
  expect(await row("sweep").textContent()).toContain("choreshouse.sweep 3priority 5");
  expect(await view.complaints()).toEqual([]);
  await view.page.setViewportSize(PHONE);
  await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);
  await row("remind").click();
  await view.page.getByRole("dialog").getByText(MARKUP).waitFor();
});

test("a freshly opened overview speaks only of the time that it has watched", async () => {
  const view = await openConsole({ url: broker.url, anew: true });
  await view.goto("#/");
  await view.page.getByRole("button", { name: "Show charts now" }).click();
  await view.page.getByText(/(nothing synced|p99) in the last \d+ s/).waitFor();
  expect(await view.page.getByText("the last minute").count()).toBe(0);
});

test("a queue says that it has no worker, and a job why workers put it off", async () => {
  const program = `
import logmq, sys
new, old = logmq.Client(sys.argv[1]), logmq.Client(sys.argv[1])
new.task(name="shop.refund", queue="moved")(lambda: None).enqueue()
old.task(name="shop.order", queue="moved")(lambda: None)
old.work(timeout=0)`;
  execFileSync(PYTHON, ["-c", program, new URL(broker.url).host], { stdio: "ignore" });
  const view = await openConsole({ url: broker.url });
  const { page } = view;

  await view.goto("#/queues/tasks/tasks.queue.moved/ready");
  await page.getByText("--queue moved").waitFor({ timeout: 20_000 });
  await view.rows("Jobs").getByText("this worker has no task 'shop.refund'").click();
  await page.getByRole("dialog").getByText("waits for a worker with other code").waitFor();
  await view.goto("#/queues");
  await view.rows("Queues").filter({ hasText: "tasks.queue.moved" }).getByText("no worker").waitFor();
  expect(await view.complaints()).toEqual([]);
});
