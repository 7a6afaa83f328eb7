/** An operator knows only that an import is stuck, and has to find the tree and the cause. */

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker, PYTHON } from "./support/broker";
import { openConsole, PHONE } from "./support/console";
import { button, click, queueOf } from "./support/steps";

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start();
});

afterAll(() => broker.remove());

const member = (root: string, task: string, file: string, id = crypto.randomUUID()) => ({ value: { task, id, args: [file] }, headers: { "logmq-job-tree": root } });

test("the list leads to a stuck tree, which names its root, its failures and its reason", async () => {
  const queue = queueOf(broker, "imports");
  const [done, root] = [crypto.randomUUID(), crypto.randomUUID()];
  const files = ["a.csv", "b.csv", "c.csv"].map((file) => member(root, "parse", file));
  await broker.call("POST", `/topics/${queue.topic}/records`, { records: [member(done, "discover", "may", done), member(root, "discover", "june", root), ...files] });
  for (const { receipt } of await queue.take(2)) await broker.call("POST", `${queue.path}/done`, { receipt });
  await queue.fail(2, "bad header");
  await broker.call("POST", `${queue.path}/pause`);

  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks/trees?group=imports");
  await expect
    .poll(() => view.rows("Trees").allInnerTexts())
    .toEqual([expect.stringMatching(/discover\s+"june"\s+running\s+1 pending · 1 done · 2 failed.*its queue is paused/s), expect.stringMatching(/"may"\s+done/)]);
  expect(await view.complaints()).toEqual([]);
  await view.page.setViewportSize(PHONE);
  await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);

  await view.rows("Trees").first().click();
  const tree = view.page.getByRole("region", { name: "Tree" });
  await expect.poll(() => tree.innerText()).toMatch(/discover "june".*waits for a job of parse .* its queue is paused.*parse "b.csv"\s+bad header.*parse "a.csv"/s);
  await tree.getByRole("link", { name: "1 pending" }).click();
  await expect.poll(() => view.rows("Jobs").allInnerTexts()).toEqual([expect.stringContaining("c.csv")]);

  const dialog = view.page.getByRole("dialog");
  await click(view, "Cancel matches…");
  await button(view, "Cancel 1 job").waitFor();
  await view.page.keyboard.press("Escape");
  await click(view, "Cancel tree…");
  expect(await dialog.innerText()).toMatch(/discover "june".*1 pending and 0 running/s);
  await view.page.keyboard.press("Escape");
  await click(view, "Retry tree…");
  expect(await dialog.innerText()).toMatch(/discover "june".*2 failed members will start again/s);
});

test("the list of trees shows the whole reason, also with a long name of a queue", async () => {
  const topic = "wordy.queue.mail_for_the_customers_of_the_european_region";
  const root = crypto.randomUUID();
  await broker.call("POST", `/topics/${topic}/records`, { records: [member(root, "discover", "june", root), member(root, "app.send_newsletter", "a.csv")] });
  const { jobs } = await broker.call<{ jobs: { receipt: string }[] }>("POST", `/groups/wordy/queues/${topic}/take?timeout_ms=20000`);
  await broker.call("POST", `/groups/wordy/queues/${topic}/done`, { receipt: jobs[0]!.receipt });
  await broker.call("POST", `/groups/wordy/queues/${topic}/pause`);
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks/trees?group=wordy");
  const reason = view.rows("Trees").getByText("its queue is paused, and no worker serves its queue");
  const hiddenHeight = await reason.evaluate((text) => {
    const [box, row] = [text.getBoundingClientRect(), text.closest("[role=row]")!.getBoundingClientRect()];
    return box.top + text.scrollHeight - Math.min(box.bottom, row.bottom);
  });
  expect(hiddenHeight).toBeLessThan(1);
});

test("the list of trees has pages, and a choice of states", async () => {
  const queue = queueOf(broker, "many");
  const roots = Array.from({ length: 51 }, () => crypto.randomUUID()).sort();
  await broker.call("POST", `/topics/${queue.topic}/records`, { records: roots.map((root, index) => member(root, "discover", `folder ${index}`, root)) });
  await broker.call("PUT", queue.path);
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks/trees?group=many");
  await click(view, "Next page");
  await expect.poll(() => view.rows("Trees").allInnerTexts()).toEqual([expect.stringContaining('"folder 0"')]);
  await click(view, "Previous page");
  await button(view, "Next page").waitFor();
  await view.page.getByLabel("State").selectOption("failed");
  await view.page.getByRole("heading", { name: /failed trees/ }).waitFor();
});

test("an override without a backlog is shown for the application and the task, and can be cleared", async () => {
  await queueOf(broker, "limited").enqueue(1, "sync");
  await broker.call("PUT", "/groups/limited/limits/sync", { rate: 2 });
  const view = await openConsole({ url: broker.url });
  for (const page of ["#/tasks?group=limited", "#/tasks?group=limited&task=sync"]) {
    await view.goto(page);
    await view.page.getByText("The limit sync is overridden with 2 per second.").waitFor();
  }
  await click(view, "Clear the override of sync");
  await click(view, "Clear the override");
  await view.page.getByText("is overridden").waitFor({ state: "detached" });
  expect(await broker.call("GET", "/groups/limited/limits")).toEqual({ overrides: [] });
});

test("after a retry, the row of a search follows its job", async () => {
  const queue = queueOf(broker, "following");
  await queue.enqueue(1, "parse");
  await queue.fail(1);
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks/jobs?group=following");
  await click(view, "Retry matches…");
  await click(view, "Retry 1 job");
  await view.rows("Jobs").getByText("ready", { exact: true }).waitFor();

  await broker.call("POST", `${queue.path}/done`, { receipt: (await queue.take(1))[0]!.receipt });
  await view.rows("Jobs").getByText("done", { exact: true }).waitFor();
  expect(await view.rows("Jobs").innerText()).toContain("ended");
});

const PRICING = `
import decimal, sys, logmq
mq = logmq.Client(sys.argv[1], application="prices")
mq.task(name="price")(lambda: decimal.Decimal("19.90")).enqueue()
mq.work(timeout=0)
`;

test("a job says beside its result what JSON has changed about the return value", async () => {
  await promisify(execFile)(PYTHON, ["-c", PRICING, new URL(broker.url).host], { timeout: 60_000 });
  const view = await openConsole({ url: broker.url, size: PHONE });
  await view.goto("#/tasks/jobs?group=prices");
  await view.rows("Jobs").first().click();
  await expect.poll(() => view.page.getByRole("dialog").innerText()).toMatch(/"19.90".*The job is done, but .*from Decimal to str/s);
});

test("the overview says that its failed jobs are those of an hour", async () => {
  await queueOf(broker, "a-shop").enqueue(1, "parse");
  await queueOf(broker, "a-shop").fail(1);
  const view = await openConsole({ url: broker.url });
  await view.goto("#/");
  await view.page.getByRole("region", { name: "Jobs of a-shop" }).getByText("1 failed in the last hour").waitFor();
});

test("on a phone, a long name of a queue leaves the buttons of dialogs on the screen", async () => {
  const name = "customer_data_imports_from_legacy_systems_europe_low";
  const topic = `phone.queue.${name}`;
  const path = `/groups/phone/queues/${topic}`;
  await queueOf(broker, "phone").enqueue(1, "parse");
  await broker.call("POST", `/topics/${topic}/records`, { value: { task: "parse", args: [] } });
  const { jobs } = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${path}/take?timeout_ms=20000`);
  await broker.call("POST", `${path}/reject`, { receipt: jobs[0]!.receipt });
  await broker.call("POST", `${path}/pause`);

  const view = await openConsole({ url: broker.url, size: PHONE });
  // A phone widens the whole page, and with it the dialogs, if anything on the page is too wide.
  const outside = () =>
    view.page.evaluate(() => {
      const elements = [...document.querySelectorAll("dialog .button, .page-head *, .notice *")];
      return elements.filter((one) => one.getBoundingClientRect().right > innerWidth).map((one) => one.outerHTML.slice(0, 80));
    });
  for (const [page, opener] of [
    [`#/tasks?group=phone&queue=${name}`, "Retry failed…"],
    [`#/tasks/jobs?group=phone&queue=${name}`, "Retry matches…"],
    [`#/queues/phone/${topic}/failed`, /^Retry/],
  ] as const) {
    await view.goto(page);
    await view.page.getByRole("button", { name: opener }).first().click();
    await view.page.getByRole("dialog").getByRole("button", { name: /^Retry .*1/ }).waitFor();
    expect(await outside(), page).toEqual([]);
    expect(await view.overhang(), page).toBeLessThanOrEqual(0);
    await view.page.keyboard.press("Escape");
  }
});
