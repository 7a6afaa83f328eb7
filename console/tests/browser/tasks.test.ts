import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { Broker } from "./support/broker";
import { type Console, openConsole, PHONE } from "./support/console";
import { deploy, seedTasks } from "./support/seed";

const MARKUP = "<img src=x onerror=globalThis.hacked=1>";

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start();
  await seedTasks(broker);
  const ended = async () => (await broker.call<{ jobs: { ended: unknown }[] }>("GET", "/jobs")).jobs.filter((job) => job.ended);
  await vi.waitFor(async () => expect(await ended()).toHaveLength(7), { timeout: 20_000 });
});

afterAll(() => broker.remove());

const click = ({ page }: Console, name: string) => page.getByRole("button", { name, exact: true }).click();

async function expectUsable(view: Console): Promise<void> {
  expect(await view.complaints()).toEqual([]);
  await view.page.setViewportSize(PHONE);
  await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);
}

test("the overview begins with the jobs of the application", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/");
  const first = view.page.locator(".panel").first();
  await expect.poll(() => first.innerText()).toMatch(/Jobs of tasks\s+6 done in the last hour\s+1 failed in the last hour, 1 retried\s+0 ready, 2 running, 1 delayed/);
  await expectUsable(view);
});

test("a task leads to its jobs, and a finished one shows its record and its history", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks");
  const row = view.rows("Tasks").filter({ hasText: "shop.charge_card" });
  await expect.poll(() => row.innerText()).toMatch(/payments.*min\s+50%\s+2\s+1\s+1\s/s);
  await expectUsable(view);

  await row.getByRole("link").click();
  await view.page.getByRole("figure", { name: "Durations" }).waitFor();
  await view.page.getByRole("link", { name: "all its jobs" }).click();
  await expect.poll(() => view.rows("Jobs").count()).toBe(3);
  await view.rows("Jobs").getByText("48000, cents=1990").click();
  const dialog = view.page.getByRole("dialog", { name: "shop.charge_card" });
  await dialog.getByRole("region", { name: "History" }).getByText("TimeoutError: the bank did not answer", { exact: true }).waitFor();
  expect(await dialog.locator(".definitions").innerText()).toMatch(/UUID\s+[0-9a-f-]{36}.*Attempts\s+2.*Enqueued.*Duration.*Worker\s+web-2:3802/s);
  await expectUsable(view);
});

test("jobs are found by several words and by time, and a duplicate leads to its original", async () => {
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/tasks/jobs");
  await page.getByLabel("Search jobs").fill("garcía 48000");
  await expect.poll(() => view.rows("Jobs").allInnerTexts()).toEqual([expect.stringMatching(/48000, to="Zoë García".*done/s)]);
  await page.getByLabel("Until").fill("1d ago");
  await page.getByText("No matching jobs.").waitFor();
  await page.getByLabel("Until").fill("soon");
  await page.getByText("Write a time").waitFor();

  await view.goto("#/tasks/jobs?state=duplicate&task=reports.export");
  await view.rows("Jobs").getByText("reports.export").click();
  await page.getByRole("dialog").getByRole("link").click();
  await page.getByRole("dialog").getByText("running", { exact: true }).waitFor();

  await view.goto(`#/tasks/jobs?search=${new URL(page.url()).hash.split("job=")[1]}`);
  await page.getByRole("button", { name: /^Open job/ }).waitFor();
});

test("jobs are cancelled and retried by task, and users' text stays text", async () => {
  const queue = "/groups/other/queues/other.queue.default";
  await broker.call("POST", "/topics/other.queue.default/records", { records: [MARKUP, MARKUP, "stays"].map((task) => ({ value: { task, args: [MARKUP] } })) });
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?worker=${encodeURIComponent(MARKUP)}`);
  await broker.call("POST", `${queue}/reject`, { receipt: taken.jobs[0]!.receipt, reason: MARKUP });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks");
  await view.page.getByLabel("Application", { exact: true }).selectOption("other");
  await view.rows("Tasks").getByRole("link", { name: MARKUP }).click();
  await view.rows("Failures").getByText(MARKUP).first().waitFor();
  await view.page.getByRole("link", { name: "all its jobs" }).click();

  await click(view, "Cancel matches…");
  await view.page.getByRole("checkbox", { name: "Failed" }).check();
  await view.page.getByRole("button", { name: "Cancel 2 jobs" }).waitFor();
  await view.page.getByRole("checkbox", { name: "Failed" }).uncheck();
  await click(view, "Cancel 1 job");
  await view.page.getByText("Cancelled 1 job").waitFor();
  await click(view, "Retry matches…");
  await click(view, "Retry 1 job");
  await view.page.getByText("Made 1 job ready").waitFor();
  expect(await broker.call("GET", queue)).toMatchObject({ ready: 2, failed: 0 });
  expect(await view.page.evaluate(() => "hacked" in globalThis)).toBe(false);
});

test("a search cancels only the jobs that it shows", async () => {
  const queue = "/groups/many/queues/many.queue.default";
  const records = Array.from({ length: 45 }, (_, index) => ({ value: { task: "mail", args: [index < 5 ? "ada" : "bob"] } }));
  await broker.call("POST", "/topics/many.queue.default/records", { records });
  await broker.call("PUT", queue);
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks/jobs?group=many&task=mail&search=ada");

  await click(view, "Cancel matches…");
  await click(view, "Cancel 5 jobs");
  await view.page.getByText("Cancelled 5 jobs").waitFor();
  expect(await broker.call("GET", queue)).toMatchObject({ ready: 40 });
});

test("a bad release is found, and only the failures that were counted are retried", async () => {
  await deploy(broker, "shop", "v41", { good: 20, declined: 2, broken: 0 });
  await deploy(broker, "shop", "v42", { good: 3, declined: 1, broken: 6 });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks?group=shop");
  await expect.poll(() => view.rows("Releases").allInnerTexts()).toEqual([expect.stringMatching(/v42.*70%\s+7/s), expect.stringMatching(/v41.*\s2$/s)]);
  await expect.poll(() => view.rows("Failures").first().innerText()).toMatch(/KeyError.*billing.py:\d+ in price.*v42.*6/s);
  await view.page.getByRole("figure", { name: "Attempts by outcome" }).locator("text", { hasText: "v42" }).waitFor();

  await view.rows("Releases").getByRole("link", { name: "v42" }).click();
  await view.page.getByRole("heading", { name: "7 failed jobs in release v42" }).waitFor();
  await click(view, "Retry failed…");
  await view.page.getByRole("button", { name: "Retry 7 jobs" }).waitFor();
  await deploy(broker, "shop", "v42", { good: 0, declined: 0, broken: 1 });
  await click(view, "Retry 7 jobs");
  await view.page.getByText("Made 7 jobs ready").waitFor();
  expect(await broker.call("GET", "/groups/shop/queues/shop.queue.default")).toMatchObject({ ready: 7, failed: 3 });

  await view.page.getByRole("link", { name: "Show all releases" }).click();
  await view.rows("Failures").getByText("CardDeclined").click();
  await view.page.getByRole("dialog").getByText("raise CardDeclined").waitFor();
  await click(view, "Cancel failed jobs…");
  await click(view, "Cancel 2 jobs");
  await view.page.getByRole("heading", { name: "1 failed job", exact: true }).waitFor();
  await expectUsable(view);
});

test("only the failures that are new in a release are retried", async () => {
  await deploy(broker, "store", "v41", { good: 2, declined: 1, broken: 0 });
  await deploy(broker, "store", "v42", { good: 1, declined: 1, broken: 3 });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks?group=store&release=v42");
  await expect.poll(() => view.rows("Failures").allInnerTexts()).toEqual([expect.stringMatching(/for example: 'CHF'.*new in v42/s), expect.not.stringContaining("new in")]);
  await expectUsable(view);

  await click(view, "Retry new failures…");
  await view.page.getByRole("dialog").getByText("failed because of its parent").waitFor();
  await click(view, "Retry 3 jobs");
  await view.page.getByRole("heading", { name: "1 failed job in release v42" }).waitFor();

  await view.page.getByRole("link", { name: "List failed jobs" }).click();
  await view.rows("Jobs").first().click();
  await expect.poll(() => view.page.getByRole("dialog").innerText()).toMatch(/Release\s+v42/);
});

test("jobs with attempts left and jobs that never ran are pointed out", async () => {
  const queue = "/groups/late/queues/late.queue.default";
  const id = "01a2c035-9e00-7f06-ac52-762557235600";
  const child = { value: { task: "child" }, headers: [{ name: "logmq-job-after", value: id }] };
  await broker.call("POST", "/topics/late.queue.default/records", { records: [{ value: { task: "parent", id } }, { value: { task: "flaky" } }, child] });
  const take = async () => (await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take`)).jobs[0]!.receipt;
  await broker.call("POST", `${queue}/reject`, { receipt: await take(), reason: "no" });
  await broker.call("POST", `${queue}/retry`, { receipt: await take(), reason: "not yet", delay_ms: 600_000 });
  await expect.poll(() => broker.call("GET", queue)).toMatchObject({ failed: 2 });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks?group=late&release=v1");

  await click(view, "Retry those…");
  await click(view, "Retry 1 job");
  await view.page.getByText(/^Retried 1 job\. Job 0-2 /).waitFor();
  await view.page.getByRole("link", { name: "Show all releases" }).click();
  await view.page.getByRole("link", { name: "List retrying jobs" }).click();
  await view.rows("Jobs").getByText("not yet").waitFor();
});

test("the overview leads from a task that mostly fails to its cause, and to its retrying jobs", async () => {
  const queue = "/groups/feeds/queues/feeds.queue.default";
  const job = { value: { task: "feeds.load" } };
  const delayed = { ...job, headers: [{ name: "logmq-job-delay", value: "1h" }] };
  const reason = "ImportFailed\nKeyError: 'id'\n\nThe above exception was the direct cause of the following exception:\n\nImportFailed";
  await broker.call("POST", "/topics/feeds.queue.default/records", { records: [...Array(5).fill(job), delayed] });
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?count=5`);
  for (const { receipt } of taken.jobs) await broker.call("POST", `${queue}/retry`, { receipt, reason, delay_ms: 600_000 });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/");

  await view.page.getByRole("link", { name: /Mostly fails feeds.load in feeds 5 of its last 5/ }).click();
  await expect.poll(() => view.rows("Failures").innerText()).toMatch(/ImportFailed caused by KeyError.*5\s+5\s+0$/s);
  await view.page.getByRole("link", { name: "List retrying jobs" }).click();
  await click(view, "Retry matches…");
  await click(view, "Retry 5 jobs");
  await view.page.getByText("Made 5 jobs ready").waitFor();
  expect(await broker.call("GET", queue)).toMatchObject({ ready: 5, delayed: 1 });
});

test("workers are listed across queues, their group is not empty, and the queues fit a phone", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/tasks/workers");
  await expect.poll(() => view.rows("Workers").allInnerTexts()).toEqual([expect.stringMatching(/web-1:4711\s+default\s+1/), expect.stringMatching(/web-2/)]);
  await expectUsable(view);
  await view.goto("#/groups");
  await view.rows("Groups").filter({ hasText: "tasks" }).getByText("Active").waitFor();

  await view.goto("#/queues");
  await expect.poll(() => view.rows("Queues").first().locator(".cell:visible").count()).toBe(6);
});

test("a schedule is run now, and shows how its runs have ended", async () => {
  await broker.call("PUT", "/topics/chores/schedules/sweep", { every_ms: 365 * 86_400_000, value: "sweep" });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/schedules");
  await view.rows("Schedules").first().click();
  await click(view, "Run now…");
  await click(view, "Run now");
  await view.page.getByText("Sent the message of sweep").waitFor();
  expect(await broker.call("GET", "/topics/chores/records")).toMatchObject({ records: [{ value: "sweep" }] });

  const queue = "/groups/sweepers/queues/chores";
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take`);
  await broker.call("POST", `${queue}/reject`, { receipt: taken.jobs[0]!.receipt, reason: "no broom" });
  await view.rows("Schedules").first().click();
  await expect.poll(() => view.page.getByRole("region", { name: "Last runs" }).getByRole("listitem").allInnerTexts()).toEqual([expect.stringMatching(/failed.*no broom/s)]);
});

test("on a phone, a Celery task that is only acknowledged is not called done", async () => {
  const queue = "/groups/celery/queues/celery.queue.celery";
  const envelope = JSON.stringify({ headers: { task: "add", id: crypto.randomUUID() } });
  await broker.call("POST", "/topics/celery.queue.celery/records", { records: [{ value: "[]", headers: [{ name: "celery", value: envelope }] }] });
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take`);
  await broker.call("POST", `${queue}/done`, { receipt: taken.jobs[0]!.receipt });
  const view = await openConsole({ url: broker.url, size: PHONE });
  await view.goto("#/tasks?group=celery");
  const cell = view.rows("Tasks").locator(".cell-done");
  await expect.poll(() => cell.innerText()).toBe("+1 acknowledged");
  expect(await cell.evaluate((element) => getComputedStyle(element, "::after").content)).toBe("none");
});
