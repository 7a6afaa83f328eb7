import { execFileSync } from "node:child_process";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { Broker, PYTHON } from "./support/broker";
import { type Console, openConsole, PHONE } from "./support/console";

let broker: Broker;
let page1: string;
let joining: string;

const pathOf = (queue: string) => `/groups/tasks/queues/tasks.queue.${queue}`;
const pageOf = (queue: string, tab: string) => `#/queues/tasks/tasks.queue.${queue}/${tab}`;

/** `conditions` are the headers, without their prefix. Returns the job's uuid. */
async function enqueue(queue: string, task: string, conditions: Record<string, string> = {}): Promise<string> {
  const id = crypto.randomUUID();
  const headers = Object.entries(conditions).map(([name, value]) => ({ name: `logmq-job-${name}`, value }));
  await broker.call("POST", `/topics/tasks.queue.${queue}/records`, { records: [{ value: { task, id, args: [] }, headers }] });
  return id;
}

async function take(queue: string): Promise<string | undefined> {
  return (await broker.call<{ jobs: { receipt: string }[] }>("POST", `${pathOf(queue)}/take?lock_ms=3600000`)).jobs[0]?.receipt;
}

const until = (path: string, expected: object) =>
  vi.waitFor(async () => expect(await broker.call("GET", path)).toMatchObject(expected), { timeout: 40_000, interval: 200 });

async function expectUsable(view: Console): Promise<void> {
  expect(await view.complaints()).toEqual([]);
  await view.page.setViewportSize(PHONE);
  await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);
}

beforeAll(async () => {
  broker = await Broker.start();
  const page0 = await enqueue("pages", "read_page");
  await broker.call("POST", `${pathOf("pages")}/done`, { receipt: await take("pages") });
  page1 = await enqueue("pages", "read_page");
  await take("pages");
  joining = await enqueue("documents", "join_pages", { after: `${page0},${page1}` });
  await enqueue("documents", "publish", { after: joining });
  await take("documents");
  await until(pathOf("documents"), { waiting: 2 });
  await until(`${pathOf("documents")}/jobs/0-0`, { waits_for: expect.stringContaining("1 of its 2") });
});

afterAll(() => broker.remove());

test("a job that waits for others reads so, cannot be run, and does not ask for a worker", async () => {
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/tasks/jobs?task=join_pages");
  await expect.poll(() => view.rows("Jobs").locator(".cell-state").innerText()).toMatch(/^waiting\s+for 1 of its 2 parents/);

  await view.goto(pageOf("documents", "waiting"));
  await expect.poll(() => view.rows("Jobs").locator(".cell-note").allInnerTexts()).toEqual([expect.stringMatching(/^waits for/), expect.stringMatching(/^waits for/)]);
  await page.getByRole("link", { name: /^Waiting\s*2$/ }).waitFor();
  await page.getByRole("button", { name: "Cancel all…" }).waitFor();
  expect(await page.getByRole("button", { name: /^Run/ }).count()).toBe(0);
  // The warning is based on this time.
  expect(await broker.call("GET", pathOf("documents"))).toMatchObject({ worker_count: 0, oldest_ready_ms: null });
  await expectUsable(view);
});

test("a job leads to its parents, also in other queues", async () => {
  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  const parents = dialog.getByRole("region", { name: "Parents" });
  await view.goto(`${pageOf("documents", "waiting")}?job=0-1`);
  await expect.poll(() => parents.getByRole("listitem").allInnerTexts()).toEqual([expect.stringMatching(/waiting\s+join_pages/)]);

  await parents.getByRole("link").click();
  await expect.poll(() => parents.getByRole("listitem").allInnerTexts()).toEqual([expect.stringMatching(/running\s+read_page/), expect.stringMatching(/done\s+read_page/)]);
  expect(await dialog.locator(".definitions").innerText()).not.toContain("Due");
  await expectUsable(view);

  await dialog.getByRole("link", { name: page1 }).click();
  await expect.poll(() => dialog.locator(".definitions").innerText()).toMatch(/State\s+running.*read_page/s);
});

test("a job that has ended because of its parent links to it", async () => {
  const parent = await enqueue("scans", "scan");
  await broker.call("POST", `${pathOf("scans")}/reject`, { receipt: await take("scans"), reason: "paper jam" });
  await enqueue("scans", "archive", { after: parent });
  await until(pathOf("scans"), { failed: 2 });
  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  await view.goto(`${pageOf("scans", "failed")}?job=0-1`);
  await expect.poll(() => dialog.locator(".definitions").innerText()).toMatch(/Reason\s+its parent .* has failed/);
  await dialog.getByRole("link", { name: parent }).click();
  await dialog.getByText("paper jam").first().waitFor();
});

test("a merged job links to the job that does its work in another queue", async () => {
  const original = await enqueue("pages", "reindex", { unique: "books" });
  await until(pathOf("pages"), { ready: 1, waiting: 0 });
  const merged = await enqueue("documents", "reindex", { unique: "books" });
  await until(`${pathOf("documents")}/jobs/${merged}`, { state: "duplicate" });
  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  await view.goto(`${pageOf("documents", "ready")}?job=${merged}`);
  const notice = dialog.getByText(/merged into another job, which is\s+ready/);
  await notice.waitFor();
  await dialog.getByRole("link", { name: original }).click();
  await notice.waitFor({ state: "detached" });
  await dialog.getByText("ready", { exact: true }).waitFor();
});

test("expired jobs are counted and can be filtered", async () => {
  await enqueue("codes", "send_code", { expires: "2020-01-01T00:00:00Z" });
  await take("codes");
  const view = await openConsole({ url: broker.url });
  await until("/jobs?state=expired", { jobs: [{ task: "send_code" }] });
  await view.goto("#/tasks");
  await expect.poll(() => view.rows("Tasks").filter({ hasText: "send_code" }).locator(".cell-expired").innerText()).toBe("1");
  await view.goto("#/tasks/jobs");
  await view.page.getByLabel("State", { exact: true }).selectOption("expired");
  await expect.poll(() => view.rows("Jobs").allInnerTexts()).toEqual([expect.stringMatching(/send_code.*expired/s)]);
});

test("waiting jobs have their own count, tab and keys, and cancelling the delayed jobs leaves them alone", async () => {
  for (const exclusive of ["acme", "acme", "acme", "bolt", "bolt"]) await enqueue("exports", "export", { exclusive });
  await enqueue("exports", "export", { delay: "1h" });
  await take("exports");
  await until(pathOf("exports"), { delayed: 1, waiting: 3 });
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/tasks?queue=exports");
  await page.getByRole("link", { name: "1 delayed" }).waitFor();
  await page.getByRole("link", { name: "3 waiting" }).click();
  await expect.poll(() => view.rows("Jobs").count()).toBe(3);

  await view.goto(pageOf("exports", "delayed"));
  await expect.poll(() => view.rows("Jobs").locator(".cell-id").allInnerTexts()).toEqual(["0-5"]);
  await page.getByRole("button", { name: "Cancel all…" }).click();
  await page.getByRole("button", { name: "Cancel 1 job" }).click();
  await until(pathOf("exports"), { delayed: 0, waiting: 3 });

  await page.getByRole("link", { name: "Busiest keys" }).click();
  await expect.poll(() => view.rows("Busiest keys").locator(".cell-backlog").allInnerTexts()).toEqual(["2", "1"]);
  await expectUsable(view);
  await view.rows("Busiest keys").first().click();
  await page.getByRole("button", { name: "Remove the filter key" }).waitFor();
  await expect.poll(() => view.rows("Jobs").count()).toBe(3);
});

test("a busy key names its limit, which can be overridden", async () => {
  for (let count = 0; count < 4; count++) await enqueue("contacts", "push", { limit: "crm", "limit-places": "1" });
  await take("contacts");
  await until(pathOf("contacts"), { ready: 0, waiting: 3 });
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto(pageOf("contacts", "keys"));
  await expect.poll(() => view.rows("Busiest keys").locator(".cell-cause").allInnerTexts()).toEqual(["a place in crm (1 at once)"]);

  await page.getByRole("button", { name: "Override the limit crm" }).click();
  await page.getByLabel("Jobs at once").fill("3");
  await page.getByRole("button", { name: "Set the override" }).click();
  await page.getByText("overridden with 3 at once").waitFor();
  await until(pathOf("contacts"), { ready: 2, waiting: 1 });
  await expectUsable(view);

  await page.getByRole("button", { name: "Override the limit crm" }).click();
  await page.getByLabel("Jobs at once").fill("");
  await page.getByRole("button", { name: "Clear the override" }).click();
  await until("/groups/tasks/limits", { overrides: [] });
});

const PAUSE_A_KEY = `
import logmq, sys
mq = logmq.Client(sys.argv[1])
@mq.task(queue="hooks", limit=logmq.Limit("hooks", max_in_progress=2))
def deliver():
    raise logmq.Snooze(3600, whole_key=True)
deliver.enqueue()
mq.work(timeout=0)
for _ in range(3):
    deliver.enqueue()
`;

test("a paused key is shown with the end of its pause, and can be resumed", async () => {
  execFileSync(PYTHON, ["-c", PAUSE_A_KEY, `127.0.0.1:${broker.port}`], { stdio: "ignore" });
  expect(await take("hooks")).toBeUndefined();
  const view = await openConsole({ url: broker.url });
  await view.goto(pageOf("hooks", "keys"));
  const causes = () => view.rows("Busiest keys").locator(".cell-cause").allInnerTexts();
  await expect.poll(causes).toEqual(["the end of a pause in hooks"]);
  await view.page.getByText(/A job has paused the key \w{16} until \d{4}/).waitFor();
  await expectUsable(view);

  await view.page.getByRole("button", { name: /End the pause of the key/ }).click();
  await expect.poll(causes).toEqual(["a place in hooks (2 at once)"]);
  expect(await take("hooks")).toBeDefined();
});

test("cancelling all waiting jobs leaves the delayed ones alone, also in a queue without tasks", async () => {
  const path = "/groups/printers/queues/letters";
  const record = (name: string, value: string) => ({ value: "text", headers: [{ name: `logmq-job-${name}`, value }] });
  await broker.call("POST", "/topics/letters/records", { records: [record("exclusive", "a"), record("exclusive", "a"), record("delay", "1h")] });
  await broker.call("PUT", path);
  await until(path, { ready: 1, delayed: 1, waiting: 1 });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/queues/printers/letters/waiting");
  await view.page.getByRole("button", { name: "Cancel all…" }).click();
  await view.page.getByRole("button", { name: "Cancel 1 job" }).click();
  await until(path, { ready: 1, delayed: 1, waiting: 0 });
});

test("a retry says that its job waits for a key, and that the queue is paused", async () => {
  await enqueue("ledgers", "book", { exclusive: "acme" });
  await broker.call("POST", `${pathOf("ledgers")}/reject`, { receipt: await take("ledgers") });
  const holder = await enqueue("ledgers", "book", { exclusive: "acme" });
  await until(pathOf("ledgers"), { ready: 1, failed: 1 });
  await broker.call("POST", `${pathOf("ledgers")}/pause`);
  const view = await openConsole({ url: broker.url });
  await view.goto(pageOf("ledgers", "failed"));
  await view.page.getByRole("button", { name: "Retry job 0-0" }).click();
  await expect.poll(() => view.page.locator(".toast").innerText()).toMatch(new RegExp(`^Job 0-0 was retried.*waits for job ${holder}.*its queue is paused`));
});

test("a run that is merged names the job that does its work and when that runs, and a copy that its queue is paused", async () => {
  const headers = [{ name: "logmq-job-unique", value: "feed" }];
  await broker.call("PUT", "/topics/tasks.queue.feeds/schedules/task:poll", { cron: "0 3 29 2 *", value: { task: "poll" }, headers, is_task: true });
  await enqueue("feeds", "poll");
  await broker.call("POST", `${pathOf("feeds")}/done`, { receipt: await take("feeds") });
  const later = await enqueue("feeds", "poll", { unique: "feed" });
  await until(pathOf("feeds"), { ready: 1 });
  await broker.call("POST", `${pathOf("feeds")}/release`, { receipt: await take("feeds"), delay_ms: 3_600_000 });
  await broker.call("POST", `${pathOf("feeds")}/pause`);
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/tasks?task=poll");
  await page.getByRole("button", { name: "Run now…" }).click();
  await page.getByRole("button", { name: "Run now", exact: true }).click();
  await page.getByText(`Merged the call into job ${later}. That job has not started: it is delayed until`).waitFor();

  await view.goto(`${pageOf("feeds", "ready")}?job=0-0`);
  await page.getByRole("button", { name: "Run again…" }).click();
  await page.getByRole("button", { name: "Run again", exact: true }).click();
  await page.getByText(/Enqueued again as .* That job has not started: it is ready, but its queue is paused/).waitFor();
});

test("on a phone, the list of tasks shows that a task has no worker", async () => {
  await enqueue("orphans", "orphan");
  await broker.call("PUT", pathOf("orphans"));
  const view = await openConsole({ url: broker.url, size: PHONE });
  await view.goto("#/tasks?queue=orphans");
  await view.rows("Tasks").locator(".badge", { hasText: "no worker" }).waitFor({ state: "visible" });
});

test("20,000 parents come in pages, and their header is cut short", async () => {
  await enqueue("books", "bind", { after: Array.from({ length: 20_000 }, () => crypto.randomUUID()).join(",") });
  await take("books");
  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  await view.goto(`${pageOf("books", "delayed")}?job=0-0`);
  await dialog.getByText("1–1,000 of 20,000").waitFor();
  await dialog.getByRole("button", { name: "Next" }).click();
  await dialog.getByText("1,001–2,000 of 20,000").waitFor();
  expect((await dialog.locator(".headers").innerText()).length).toBeLessThan(300);
});
