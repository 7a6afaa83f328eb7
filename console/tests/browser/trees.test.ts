import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker } from "./support/broker";
import { openConsole, PHONE } from "./support/console";
import { button, click, queueOf } from "./support/steps";

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start();
});

afterAll(() => broker.remove());

/** A root that is done, with a failed, a running and a ready member, beside a job outside the tree. */
async function plant(group: string) {
  const queue = queueOf(broker, group);
  const root = crypto.randomUUID();
  const send = (task: string, id: string, headers: object) => broker.call("POST", `/topics/${queue.topic}/records`, { records: [{ value: { task, id, args: [] }, headers }] });
  await send("discover", root, { "logmq-job-tree": root });
  for (const task of ["unzip", "parse", "chunk"]) await send(task, crypto.randomUUID(), { "logmq-job-tree": `${root},${root}` });
  await queue.enqueue(1, "unrelated");

  await broker.call("POST", `${queue.path}/done`, { receipt: (await queue.take(1))[0]!.receipt });
  await queue.fail(1, "<b>not an archive</b>");
  await queue.take(1);
  return { queue, root, page: `#/tasks/jobs?group=${group}&tree=${root}` };
}

test("a member leads to the job that has enqueued it, and to its tree", async () => {
  const { queue, root } = await plant("links");
  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  await view.goto(`#/queues/links/${queue.topic}/ready?job=0-3`);
  await dialog.getByRole("link", { name: root }).click();
  await dialog.getByRole("link", { name: "all that this job has started" }).click();

  const tree = view.page.getByRole("region", { name: "Tree" });
  await expect.poll(() => tree.innerText()).toMatch(/2 of 4 ended\s+1 pending\s+1 running\s+1 done\s+1 failed.*unzip\s+<b>not an archive<\/b>/s);
  expect(await tree.getByRole("progressbar").evaluate((bar: HTMLProgressElement) => bar.position)).toBe(0.5);
  await expect.poll(() => view.rows("Jobs").count()).toBe(4);
  expect(await view.complaints()).toEqual([]);

  await tree.getByRole("link", { name: "1 running" }).click();
  await expect.poll(() => view.rows("Jobs").allInnerTexts()).toEqual([expect.stringContaining("parse")]);
  await view.page.setViewportSize(PHONE);
  await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);
  await tree.getByRole("link", { name: "unzip" }).click();
  await dialog.getByRole("link", { name: "all members" }).waitFor();
});

test("a last step says that its parent's tree counts too", async () => {
  const { queue, root } = await plant("last");
  const record = { value: { task: "summarize", id: crypto.randomUUID(), args: [] }, headers: { "logmq-job-after": root } };
  await broker.call("POST", `/topics/${queue.topic}/records`, { records: [record] });
  const view = await openConsole({ url: broker.url });
  await view.goto(`#/queues/last/${queue.topic}/ready?job=0-5`);

  const parents = view.page.getByRole("region", { name: "Parents" });
  await expect.poll(() => parents.innerText()).toContain("1, of which 1 done, not counting trees");
  await parents.getByRole("link", { name: "its whole tree" }).click();
  await view.page.getByRole("region", { name: "Tree" }).getByText("2 of 4 ended").waitFor();
});

test("a tree can be retried and cancelled, which spares other jobs", async () => {
  const { queue, page } = await plant("buttons");
  const view = await openConsole({ url: broker.url });
  const tree = view.page.getByRole("region", { name: "Tree" });
  await view.goto(page);
  await click(view, "Retry tree…");
  await click(view, "Retry tree");
  await expect.poll(() => tree.innerText()).toMatch(/2 pending.*0 failed/s);

  await click(view, "Cancel tree…");
  await click(view, "Cancel tree");
  await expect.poll(() => tree.innerText()).toMatch(/cancelling.*1 running.*2 cancelled/s);
  expect(await button(view, "Cancel tree…").count()).toBe(0);
  expect(await queue.counts()).toMatchObject({ ready: 1 });
});

test("a retry of many jobs skips the members of a cancelled tree, and says so", async () => {
  const { queue, root, page } = await plant("skipping");
  await queue.fail(2);
  await broker.call("POST", `/groups/skipping/trees/${root}/cancel`);
  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  await view.goto(`${page}&state=failed`);
  await click(view, "Retry matches…");
  await expect.poll(() => dialog.getByRole("status").innerText()).toBe("This tree was cancelled, so its members cannot be retried.");
  expect(await button(view, "Retry jobs").isDisabled()).toBe(true);
  await view.page.keyboard.press("Escape");

  await view.goto("#/tasks/jobs?group=skipping&state=failed&task=unzip");
  await view.page.getByText("1 found").waitFor();
  await click(view, "Retry matches…");
  await dialog.getByText("Members of cancelled trees are skipped.").waitFor();
  await click(view, "Retry 1 job");
  await view.page.getByText("skipped 1 member of a cancelled tree").waitFor();

  await view.goto(`#/queues/skipping/${queue.topic}/failed`);
  await view.page.getByRole("searchbox").fill("task");
  await click(view, "Retry 3 jobs…");
  await click(view, "Retry 3 jobs");
  await view.page.getByText(/1 job.*; skipped 2 members of cancelled trees/).waitFor();
  expect(await queue.counts()).toMatchObject({ ready: 1, failed: 2 });
});

test("a tree that fails while the question is open is not cancelled, and can be retried", async () => {
  const queue = queueOf(broker, "late");
  const root = crypto.randomUUID();
  await broker.call("POST", `/topics/${queue.topic}/records`, { value: { task: "discover", id: root, args: [] }, headers: { "logmq-job-tree": root } });
  await broker.call("PUT", queue.path);
  const view = await openConsole({ url: broker.url });
  await view.goto(`#/tasks/jobs?group=late&tree=${root}`);
  await click(view, "Cancel tree…");
  await queue.fail(1);
  await broker.call("GET", `/groups/late/trees/${root}?timeout_ms=20000`);

  await click(view, "Cancel tree");
  await view.page.getByRole("dialog").getByText("is failed instead of running").waitFor();
  expect(await broker.call("POST", `/groups/late/trees/${root}/retry`)).toEqual({ count: 1 });
});

test("an unknown tree says so", async () => {
  await plant("unknown");
  const view = await openConsole({ url: broker.url });
  await view.goto(`#/tasks/jobs?group=unknown&tree=${crypto.randomUUID()}`);
  await view.page.getByRole("alert").getByText("has no tree").waitFor();
});
