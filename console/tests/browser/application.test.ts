/** The daily work with one application, whose real worker runs throughout: support/shop.py. */

import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { resolve } from "node:path";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { Broker, PYTHON } from "./support/broker";
import { type Console, DESKTOP, openConsole, PHONE } from "./support/console";

const ARGUMENTS = '7, {"city":"Utrecht","floor":null}, "**********"';

let broker: Broker;
let worker: ChildProcess;

const jobs = async (filter: string) => (await broker.call<{ jobs: unknown[] }>("GET", `/jobs?group=shop&${filter}`)).jobs;
const click = ({ page }: Console, name: string) => page.getByRole("button", { name, exact: true }).click();
const menuOf = ({ page }: Console) => page.getByRole("navigation", { name: "Sections" });

beforeAll(async () => {
  broker = await Broker.start();
  worker = spawn(PYTHON, [resolve(import.meta.dirname, "support/shop.py"), `127.0.0.1:${broker.port}`], { stdio: ["pipe", "ignore", "inherit"] });
  const counts = async () => [(await jobs("state=done")).length, (await jobs("state=failed")).length];
  await vi.waitFor(async () => expect(await counts()).toEqual([1, 1]), { timeout: 40_000 });
});

afterAll(async () => {
  worker.stdin!.end();
  if (worker.exitCode === null) await once(worker, "exit");
  await broker.remove();
});

test("the menu is grouped, marks the current page, and keeps the chosen application", async () => {
  const view = await openConsole({ url: broker.url });
  const menu = menuOf(view);
  const pagesOf = (name: string) => menu.getByRole("group", { name }).getByRole("link").allInnerTexts();
  await view.goto("#/tasks/jobs?group=other");
  expect(await Promise.all(["Jobs", "Events", "Administration"].map(pagesOf))).toEqual([
    ["Tasks", "Jobs", "Trees", "Workers", "Queues", "Schedules"],
    ["Topics", "Groups", "Schemas"],
    ["Access", "Settings"],
  ]);
  expect(await menu.locator("[aria-current]").allInnerTexts()).toEqual(["Jobs"]);

  await menu.getByRole("link", { name: "Workers" }).click();
  await view.page.getByRole("heading", { name: "No workers" }).waitFor();
  expect(await view.page.getByLabel("Application").inputValue()).toBe("other");

  await view.goto("#/groups/shop/queues/shop.queue.default/dead"); // as older consoles wrote it
  await view.rows("Jobs").getByText("shop.make_invoice").waitFor();
  expect(await menu.locator("[aria-current]").allInnerTexts()).toEqual(["Queues"]);
});

test("on a phone, every page is reached through its group", async () => {
  const view = await openConsole({ url: broker.url, size: PHONE });
  const menu = menuOf(view);
  await view.goto("#/");
  expect(await menu.getByRole("link").allInnerTexts()).toEqual(["Overview", "Jobs", "Events", "Administration"]);
  for (const [group, page] of [["Jobs", "Schedules"], ["Events", "Schemas"], ["Administration", "Settings"]] as const) {
    await menu.getByRole("link", { name: group }).click();
    await menu.getByRole("group", { name: group }).getByRole("link", { name: page }).click();
    await view.page.getByRole("heading", { name: page, level: 1 }).waitFor();
    expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
  }
});

test("the job queue's topics are set apart, and a user's topic with a name like theirs is not", async () => {
  await broker.call("POST", "/topics", { name: "shop.results" });
  const view = await openConsole({ url: broker.url });
  const names = (table: string) => view.rows(table).locator(".cell-name").allTextContents();
  await view.goto("#/topics");
  await view.page.getByRole("heading", { name: "4 topics of the job queue" }).waitFor();
  expect([await names("Topics"), await names("The job queue's own")]).toEqual([["orders", "shop.results"], []]);

  await click(view, "Show");
  await expect
    .poll(() => names("The job queue's own"))
    .toEqual([/^dlq\..*failed jobs$/, /^results\..*results$/, /^shop\.declaredbookkeeping/, /^shop\.queue\.defaultjobs$/].map((name) => expect.stringMatching(name)));
  expect(await view.complaints()).toEqual([]);

  await click(view, "Hide");
  await view.page.getByRole("searchbox").fill("declared");
  await expect.poll(() => names("The job queue's own")).toEqual([expect.stringContaining("shop.declared")]);
  expect(await view.page.getByText("No matching topics.").count()).toBe(0);
});

test("a queue's page tells failed attempts from failed jobs, and never says dead", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/queues/shop/shop.queue.default/failed");
  await expect.poll(() => view.page.locator("main").innerText()).toMatch(/2 failed attempts.*Failed\s*1.*shop\.make_invoice/s);
  expect(await view.page.locator("main").innerText()).not.toMatch(/dead/i);
});

test("arguments are shown without the marks of unset fields, which are stored", async () => {
  const stored = await broker.call<{ records: { value: string }[] }>("GET", "/topics/shop.queue.default/records?count=1");
  expect(stored.records[0]!.value).toContain('"floor"\t:');
  const view = await openConsole({ url: broker.url });
  await view.goto("#/topics/shop.queue.default");
  await expect.poll(() => view.page.locator("main").textContent()).toContain('"floor":null');

  await view.goto("#/tasks/jobs?task=shop.ship");
  await expect.poll(() => view.rows("Jobs").last().textContent()).toContain(ARGUMENTS);
  await view.rows("Jobs").last().click();
  const dialog = view.page.getByRole("dialog");
  await dialog.getByRole("region", { name: "Result" }).waitFor();
  expect(await dialog.textContent()).toContain(ARGUMENTS);
  expect(await dialog.textContent()).not.toContain("\t");
});

test("tasks that have never run are listed, and a periodic one is run under its own name", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks");
  await expect.poll(() => view.rows("Tasks").getByRole("link").allInnerTexts()).toEqual(["shop.close_books", "shop.make_invoice", "shop.remind", "shop.ship"]);

  await view.rows("Tasks").filter({ hasText: "scheduled" }).getByRole("link", { name: "shop.close_books" }).click();
  await click(view, "Run now…");
  await view.page.getByRole("dialog", { name: "Run shop.close_books now?" }).waitFor();
  await click(view, "Run now");
  await view.page.getByRole("link", { name: /^Open job/ }).click();
  await view.page.getByRole("dialog", { name: "shop.close_books" }).getByText('"closed"').waitFor();
  expect(await jobs("task=shop.close_books")).toHaveLength(1);
});

test("a job that has ended runs again with its secret, which the browser never sees", async () => {
  const view = await openConsole({ url: broker.url, size: PHONE });
  const answers: Promise<string>[] = [];
  view.page.on("response", (response) => answers.push(response.text().catch(() => "")));
  const dialog = view.page.getByRole("dialog", { name: "shop.ship", exact: true });
  await view.goto("#/tasks/jobs?job=shop.queue.default/0-0");
  await click(view, "Run again…");
  expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
  await click(view, "Run again");
  await view.page.setViewportSize(DESKTOP);

  const link = dialog.getByRole("link", { name: /^job 0-/ });
  const id = (await link.innerText()).replace("job ", "");
  expect(await view.complaints()).toEqual([]);
  await link.click();
  await expect.poll(() => dialog.locator(".definitions").innerText()).toMatch(new RegExp(`State\\s+done.*Id\\s+${id}\\s`, "s"));
  expect(await jobs("task=shop.ship&state=done")).toHaveLength(2);
  expect((await Promise.all(answers)).join()).not.toContain("hunter2");
});

test("a job for which the worker lacks the task needs attention once, however long it waits", async () => {
  await broker.call("POST", "/topics/shop.queue.default/records", { records: [{ value: { task: "shop.new", id: crypto.randomUUID() } }] });
  const view = await openConsole({ url: broker.url });
  await view.page.route("**/queues?*", async (route) => {
    const answer = await (await route.fetch()).json();
    answer.queues[0].oldest_ready_ms -= 120_000;
    await route.fulfill({ json: answer });
  });
  await view.goto("#/");
  const titles = view.page.getByRole("region", { name: "Needs attention" }).locator("li b");
  await expect.poll(() => titles.allInnerTexts()).toEqual(["1 failed job", "1 job parked"]);
});

test("the list of tasks shows queued jobs and missing workers, and says if it may be incomplete", async () => {
  await broker.call("POST", "/topics/shop.queue.default/records", { records: [{ value: { task: "shop.unknown", id: crypto.randomUUID() } }] });
  const view = await openConsole({ url: broker.url });
  const factsOf = (task: string) => view.rows("Tasks").filter({ hasText: task }).locator(".quiet").first().innerText();
  const note = view.page.getByText("The list may be incomplete");
  await view.page.route("**/tasks?*", async (route) => route.fulfill({ json: { ...(await (await route.fetch()).json()), has_unread_jobs: true } }));
  await view.goto("#/tasks");
  await note.waitFor();
  expect([await factsOf("shop.remind"), await factsOf("shop.unknown")]).toEqual(["1 queued · default", "no worker · 1 queued · default"]);

  await view.page.unrouteAll({ behavior: "wait" });
  await note.waitFor({ state: "detached" });
});

test("running a job with parents again comes with a warning", async () => {
  const [{ uuid }] = (await jobs("task=shop.ship&state=done")) as [{ uuid: string }];
  const id = crypto.randomUUID();
  const child = { value: { task: "shop.remind", args: [8], kwargs: {}, id }, headers: { "logmq-job-after": uuid } };
  await broker.call("POST", "/topics/shop.queue.default/records", { records: [child] });
  await expect.poll(() => jobs("task=shop.remind&state=done")).toHaveLength(1);
  const [done] = (await jobs("task=shop.remind&state=done")) as [{ id: string }];

  const view = await openConsole({ url: broker.url, size: PHONE });
  await view.goto(`#/tasks/jobs?job=shop.queue.default/${done.id}`);
  await click(view, "Run again…");
  await view.page.getByText("This job had parents, but the new job has none.").waitFor();
  expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
});

test.each([
  ["Run again", "#/tasks/jobs?job=shop.queue.default/0-0", "**/rerun"],
  ["Run now", "#/tasks?task=shop.close_books", "**/run"],
])("if a proxy's page replaces the answer to %s, the button is not offered again", async (action, link, call) => {
  const view = await openConsole({ url: broker.url });
  await view.page.route(call, async (route) => {
    await route.fetch();
    await route.fulfill({ contentType: "text/html", body: "<p>Back soon</p>" });
  });
  await view.goto(link);
  await click(view, `${action}…`);
  await click(view, action);
  await view.page.getByRole("alert").getByText("The job may already have been created.").waitFor();
  expect(await view.page.getByRole("button", { name: action, exact: true }).isDisabled()).toBe(true);
});
