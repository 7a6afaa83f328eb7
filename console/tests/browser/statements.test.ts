/** What a screen says is true, also after a restart or a login, and for a user with few rights. */

import { execFileSync } from "node:child_process";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { timestamp } from "../../src/logic/format";
import { Broker, PYTHON } from "./support/broker";
import { type Console, openConsole, PHONE } from "./support/console";
import { button, click, queueOf } from "./support/steps";

const PASSWORD = "correct horse battery";
const ALICE = { Authorization: `Basic ${Buffer.from(`alice:${PASSWORD}`).toString("base64")}` };
const HOUR_MS = 3_600_000;

let broker: Broker;
/** Requires logins. Its superusers are alice, by her flag, and olga, by the setting. */
let secured: Broker;

beforeAll(async () => {
  [broker, secured] = await Promise.all([Broker.start(), Broker.start(0, ["--authentication", "required", "--superusers", "olga"], { alice: PASSWORD })]);
});

afterAll(() => Promise.all([broker.remove(), secured.remove()]));

const asAlice = <T>(method: string, path: string, body?: unknown) => secured.call<T>(method, path, body, ALICE);
const produce = (topic: string, ...values: string[]) => broker.call("POST", `/topics/${topic}/records`, { records: values.map((value) => ({ value })) });

async function open(hash: string, at = broker) {
  const view = await openConsole({ url: at.url });
  await view.goto(hash);
  return { view, page: view.page, dialog: view.page.getByRole("dialog") };
}

async function logIn(view: Console, user: string): Promise<void> {
  await view.page.getByLabel("User", { exact: true }).fill(user);
  await view.page.getByLabel("Password").fill(PASSWORD);
  await click(view, "Log in");
  await view.page.getByRole("heading", { name: "Log in to LogMQ" }).waitFor({ state: "detached" });
}

test("the page of a group named .. says that a browser cannot ask for that name", async () => {
  const { page } = await open("#/groups/..");
  await page.getByRole("alert").getByText("A browser cannot send the name “..” in a URL").waitFor();
});

// -- searches ----------------------------------------------------------------------------------------------------------

test("a search that a stopping broker has cut off says so, and runs again by itself", async () => {
  await produce("cut", "needle");
  const { view, page } = await open("#/topics/cut");
  await page.route("**/search?*", (route) => route.fulfill({ contentType: "text/event-stream", body: 'event: end\ndata: {"reason":"stopping"}\n\n' }));
  await page.getByRole("searchbox").fill("needle");
  await page.keyboard.press("Enter");
  await page.getByText("The search was cut off before its end.").waitFor();
  expect(await page.getByText("No message contains this text.").count()).toBe(0);
  await page.unrouteAll({ behavior: "wait" });
  await page.getByText("1 found").waitFor();
  expect(await view.rows("Messages").count()).toBe(1);
});

test("conditions compare numbers exactly, and their spellings are understood or refused", async () => {
  await produce("sales", '{"id":9007199254740992,"total":100.5,"status":"paid"}', '{"id":9007199254740993,"total":250,"status":"open"}', '{"id":3,"total":100,"status":"open"}');
  const { view, page } = await open("#/topics/sales");
  const find = async (condition: string) => {
    await page.getByRole("searchbox").fill(condition);
    await page.keyboard.press("Enter");
  };
  const offsets = { "total = 100.50": "0", "id = 9007199254740993": "1", "total > 100 and status = paid": "0", "total == 100": "2", "status = 'paid'": "0" };
  for (const [condition, offset] of Object.entries(offsets)) {
    await find(condition);
    await expect.poll(() => view.rows("Messages").locator(".cell-offset").allInnerTexts(), { message: condition }).toEqual([offset]);
  }
  await find("total > 999");
  await page.getByText("No message meets this condition.").waitFor();
  await find("total > 100 or status = paid");
  await page.getByText('A condition cannot have "or".').waitFor();
  expect(await button(view, "Search").isDisabled()).toBe(true);
});

test("Exact offers the string if a number finds nothing", async () => {
  await queueOf(broker, "exact").enqueue(1, "bill", { customer_id: "1042" });
  const { view } = await open("#/tasks/jobs?group=exact&argument=customer_id%3D1042");
  await click(view, 'Search for customer_id="1042"');
  await view.rows("Jobs").getByText("bill").waitFor();
});

test("Until follows From and includes its day, and the page shows how both were read", async () => {
  await queueOf(broker, "times").enqueue(1, "bill");
  const [{ time_ms }] = (await broker.call<{ jobs: [{ time_ms: number }] }>("GET", "/jobs?group=times")).jobs;
  const { view, page } = await open("#/tasks/jobs?group=times");
  const search = async (since: string, until: string, answer: string | RegExp) => {
    await page.getByLabel("From").fill(since);
    await page.getByLabel("Until").fill(until);
    await page.getByText(answer).waitFor();
  };
  const [before, after] = [timestamp(time_ms - 2 * HOUR_MS).slice(0, 16), timestamp(time_ms + 2 * HOUR_MS).slice(0, 16)];
  await search(before.slice(11), after.slice(11), new RegExp(`from \\w+ ${before}:00 until \\w+ ${after}:00`));
  await view.rows("Jobs").getByText("bill").waitFor();

  const day = timestamp(time_ms).slice(0, 10);
  await search(day, day, new RegExp(`from \\w+ ${day} 00:00:00 until \\w+ \\S+ 00:00:00`));
  await view.rows("Jobs").getByText("bill").waitFor();
  await search("2027-02-30", "", "From: Write a time");
});

// -- outages and Live --------------------------------------------------------------------------------------------------

test("lists that have failed during a restart load again by themselves", async () => {
  const own = await Broker.start();
  onTestFinished(() => own.remove());
  const queue = queueOf(own, "tasks");
  await queue.enqueue(1, "bill");
  const messages = await open(`#/topics/${queue.topic}`, own);
  const jobs = await open("#/tasks/jobs", own);
  await Promise.all([messages.view.rows("Messages").waitFor(), jobs.view.rows("Jobs").waitFor()]);

  await own.stop();
  await click(messages.view, "Refresh");
  await click(jobs.view, "Search again");
  for (const { page } of [messages, jobs]) await page.getByRole("alert").getByText("The broker is not responding.").waitFor();
  await own.start();
  await Promise.all([messages.view.rows("Messages").waitFor(), jobs.view.rows("Jobs").waitFor()]);
  for (const { page } of [messages, jobs]) await page.getByRole("alert").waitFor({ state: "detached" });
});

test("Live goes on after a login, without missing a message", async () => {
  const send = (value: string) => asAlice("POST", "/topics/watched/records", { records: [{ value }] });
  await send("first");
  const { view, page } = await open("#/topics/watched", secured);
  await logIn(view, "alice");
  await view.follow("#/topics/watched?from=live");
  await send("before");
  await view.rows("Messages").getByText("before").waitFor();
  await page.route(/\/(broker|statistics|watched)$/, (route) => route.abort()); // so that the stream is the first to be refused
  await asAlice("PUT", "/users/alice/password", { password: PASSWORD }); // which ends her logins
  await page.getByText("Your session has expired.").waitFor();
  await page.unrouteAll({ behavior: "wait" });
  await send("meanwhile");
  await logIn(view, "alice");
  await view.rows("Messages").getByText("meanwhile").waitFor();
  expect(await page.getByRole("alert").count()).toBe(0);
});

test("Live ends a search, and follows the topic", async () => {
  await produce("followed", "old");
  const { view, page } = await open("#/topics/followed?search=old");
  await page.getByText("1 found").waitFor();
  await page.getByRole("radio", { name: "Live" }).check();
  await page.getByText("waiting for messages").waitFor();
  await expect.poll(() => produce("followed", "new").then(() => view.rows("Messages").count())).toBeGreaterThan(0);
  expect(await page.getByRole("searchbox").inputValue()).toBe("");
});

test("the first message of a new topic is listed, wherever it comes from", async () => {
  for (const name of ["new-here", "new-elsewhere"]) await broker.call("POST", "/topics", { name });
  const { view, page, dialog } = await open("#/topics/new-here");
  await page.getByText("No messages yet").waitFor();
  await click(view, "Produce");
  await dialog.getByRole("textbox", { name: "Value" }).fill("hello");
  await click(view, "Send");
  await page.keyboard.press("Escape");
  await view.rows("Messages").getByText("hello").waitFor();

  await view.goto("#/topics/new-elsewhere");
  await page.getByText("No messages yet").waitFor();
  await produce("new-elsewhere", "by curl");
  await view.rows("Messages").getByText("by curl").waitFor();
});

// -- groups and access -------------------------------------------------------------------------------------------------

test("a group without members is not called classic, and has its settings", async () => {
  await produce("idle", "a");
  await broker.call("PUT", "/groups/idlers/offsets", { offsets: [{ topic: "idle", partition: 0, offset: 1 }] });
  const { view, page } = await open("#/groups");
  expect(await view.rows("Groups").filter({ hasText: "idlers" }).innerText()).not.toContain("classic");
  await view.goto("#/groups/idlers");
  await page.getByRole("main").getByRole("link", { name: "Settings" }).click();
  await page.getByRole("heading", { name: "consumer.session.timeout.ms" }).waitFor();
  expect(await page.getByRole("main").innerText()).not.toContain("classic");
});

test("a user who is named in the setting is a superuser, and the last superuser is not deleted", async () => {
  await asAlice("POST", "/users", { user: "olga", password: PASSWORD });
  const { view, page, dialog } = await open("#/access", secured);
  await logIn(view, "alice");
  const remove = async (user: string) => {
    await view.rows("Users").filter({ hasText: user }).getByText("superuser").click();
    await click(view, "Delete user…");
    await dialog.getByLabel(`Type ${user} to confirm`).fill(user);
    await click(view, "Delete user");
  };
  await remove("olga");
  await page.getByText("User olga deleted").waitFor();
  await remove("alice");
  await dialog.getByRole("alert").getByText(/superuser/).waitFor();
  expect(await asAlice("GET", "/users")).toMatchObject({ users: [{ user: "alice" }] });
});

test("adding a quota does not replace one, and respelling a rule does not remove it", async () => {
  const rule = { permission: "allow", principal: "User:carol", operation: "read", resource_type: "topic", resource_name: "news", host: "::1" };
  await asAlice("POST", "/acls", { rules: [rule] });
  await asAlice("PUT", "/quotas/users/carol", { produce: 1000, fetch: 2000 });
  const { view, dialog } = await open("#/access/quotas", secured);
  await logIn(view, "alice");
  await click(view, "Add quota");
  await dialog.getByLabel("User").fill("carol");
  expect(await button(view, "Add").isDisabled()).toBe(true);
  await dialog.getByLabel("Read rate per second").fill("10");
  await dialog.getByText("Use a size with a unit").waitFor();
  await dialog.getByLabel("Read rate per second").fill("10MiB");
  await click(view, "Add");
  await dialog.getByText("carol already has a quota.").waitFor();
  expect(await asAlice("GET", "/quotas")).toMatchObject({ users: [{ user: "carol", produce: 1000, fetch: 2000 }] });

  await view.goto("#/access/rules");
  await view.rows("Rules").getByText("carol").click();
  await dialog.getByLabel("From the address").fill("0:0:0:0:0:0:0:1");
  await click(view, "Change");
  await dialog.getByText("This is the same rule in another spelling").waitFor();
  expect(await asAlice("GET", "/acls?principal=User:carol")).toMatchObject({ rules: [rule] });
});

test("a restricted user is told only of the groups that they may see, whether or not a hidden group exists", async () => {
  await asAlice("POST", "/users", { user: "rita", password: PASSWORD });
  await asAlice("POST", "/acls", { rules: [{ permission: "allow", principal: "User:rita", operation: "all", resource_type: "topic", resource_name: "*" }] });
  for (const topic of ["read", "unread"]) await asAlice("POST", `/topics/${topic}/records`, { records: [{ value: "a" }] });
  await asAlice("PUT", "/groups/hidden/offsets", { offsets: [{ topic: "read", partition: 0, offset: 0 }] });
  const { view, page, dialog } = await open("#/topics", secured);
  await logIn(view, "rita");
  for (const [topic, action] of [["read", "Delete messages…"], ["unread", "Delete topic…"]] as const) {
    await view.goto(`#/topics/${topic}/groups`);
    await page.getByRole("heading", { name: topic, exact: true }).waitFor();
    await page.getByRole("heading", { name: "No group that you may see has read this topic" }).waitFor();
    await page.getByLabel("More actions").click();
    await click(view, action);
    await dialog.getByText("No group that you may see has read this topic.").waitFor();
    await click(view, "Cancel");
  }
});

// -- jobs --------------------------------------------------------------------------------------------------------------

test("the longest wait includes the jobs that wait for a key", async () => {
  const queue = queueOf(broker, "a-keyed"); // the overview has the first three applications
  await queue.enqueue(2, "sync", {}, { "logmq-job-exclusive": "acme" });
  await queue.take(1);
  const { page } = await open("#/");
  await expect.poll(() => page.getByRole("region", { name: "Jobs of a-keyed" }).innerText()).toMatch(/0 ready.*1 waiting\s+\d+ s longest wait/s);
});

const SCHEDULE = `
import logmq, sys
with logmq.Client(sys.argv[1], application="planner") as mq:
    def sync_calendar(user_id: int) -> None: ...
    mq.schedule("calendar:37", mq.task(name="periodic.sync_calendar")(sync_calendar).bind(37), cron="0 7 29 2 *", timezone="Europe/Lisbon")`;

test("a schedule shows its call, a pause is called a pause, and the menu keeps a queue's application", async () => {
  execFileSync(PYTHON, ["-c", SCHEDULE, new URL(broker.url).host]);
  await queueOf(broker, "another").enqueue(1, "bill");
  const queue = queueOf(broker, "planner");
  await broker.call("PUT", queue.path);
  await broker.call("POST", `${queue.path}/pause`);
  const { view, page } = await open("#/schedules");
  await view.rows("Schedules").getByText("paused", { exact: true }).waitFor();
  expect(await view.rows("Schedules").locator(".cell-message").textContent()).toBe("periodic.sync_calendar 37");
  expect(await page.getByRole("main").innerText()).not.toMatch(/no worker/i);

  await view.goto(`#/queues/planner/${queue.topic}`);
  await page.getByText("This queue is paused.").waitFor();
  await page.getByRole("group", { name: "Jobs" }).getByRole("link", { name: "Tasks" }).click();
  await page.getByText("The queue default is paused").waitFor();
  expect(await page.getByLabel("Application").inputValue()).toBe("planner");
});

test("failures that have been dealt with are not red", async () => {
  const queue = queueOf(broker, "mended");
  await queue.enqueue(2, "bill");
  await queue.fail(2);
  const { view, page } = await open("#/tasks?group=mended&task=bill");
  await page.locator(".figure-bad").getByText("failed in the last hour").waitFor();
  await click(view, "Retry failed…");
  await click(view, "Retry 2 jobs");
  await page.getByText("2 failed in the last hour, none left").waitFor();
  expect(await page.locator(".figure-bad").count()).toBe(0);
});

test("on a phone, the end of a task's name is in sight, and an error is wrapped", async () => {
  const queue = queueOf(broker, "narrow");
  await queue.enqueue(1, "company.billing.subscriptions.background.tasks.send_invoice");
  await queue.fail(1, `ValueError: no\nTraceback (most recent call last):\n  File "${"/very/long/path".repeat(10)}.py", line 1, in send`);
  const { view, page, dialog } = await open("#/tasks?group=narrow");
  await page.setViewportSize(PHONE);
  const showsEnd = (table: string) =>
    view.rows(table).getByText(/send_invoice/).evaluate((name) => {
      const [text, room] = [name.getBoundingClientRect(), name.parentElement!.getBoundingClientRect()];
      return text.width > room.width && text.right <= Math.min(room.right + 1, innerWidth);
    });
  const hiddenWidth = () => dialog.locator("pre").first().evaluate((error) => error.scrollWidth - error.clientWidth);
  for (const table of ["Tasks", "Failures"]) await expect.poll(() => showsEnd(table), { message: table }).toBe(true);
  await view.rows("Failures").click();
  expect(await hiddenWidth()).toBe(0);

  await view.goto("#/tasks/jobs?group=narrow");
  await expect.poll(() => showsEnd("Jobs")).toBe(true);
  await view.rows("Jobs").click();
  await dialog.getByText("Last error").waitFor();
  expect(await hiddenWidth()).toBe(0);
});
