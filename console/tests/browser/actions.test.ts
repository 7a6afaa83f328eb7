/** A button does what its dialog says, once, and says afterwards what has happened. */

import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { Broker } from "./support/broker";
import { type Console, openConsole, PHONE } from "./support/console";
import { button, click, clickAgain, holdAnswer, loseAnswer, queueOf } from "./support/steps";

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start(0, ["--retention-ms", "400d"]);
});

afterAll(() => broker.remove());

async function open(hash: string, at = broker) {
  const view = await openConsole({ url: at.url });
  await view.goto(hash);
  return { view, page: view.page, dialog: view.page.getByRole("dialog") };
}

const produce = (topic: string, count: number, value = "a", at = broker) => at.call("POST", `/topics/${topic}/records`, { records: Array(count).fill({ value }) });
const topicOf = (name: string, at = broker) => at.call<{ record_count: number; settings: { name: string; value: string }[] }>("GET", `/topics/${name}`);
const settingOf = async (topic: string, name: string) => (await topicOf(topic)).settings.find((each) => each.name === name)!.value;
const edit = ({ page }: Console, name: string) => page.getByRole("listitem").filter({ has: page.getByRole("heading", { name, exact: true }) }).getByRole("button").click();

async function choose(view: Console, action: string): Promise<void> {
  await view.page.getByLabel("More actions").click();
  await click(view, action);
}

// -- units and deleted data --------------------------------------------------------------------------------------------

test("a retention needs a unit, and a shorter one says what it deletes before it applies", async () => {
  const { view, page, dialog } = await open("#/topics");
  await button(view, "Create topic").first().click();
  await dialog.getByLabel("Name").fill("kept");
  await dialog.getByLabel("Keep messages for").fill("30");
  await dialog.getByText("Add a unit, as in 30m, 30h or 30d.").waitFor();
  expect(await button(view, "Create").isDisabled()).toBe(true);
  await dialog.getByLabel("Keep messages for").fill("30 days");
  await click(view, "Create");
  await page.getByRole("heading", { name: "kept" }).waitFor();
  await produce("kept", 25);

  await view.goto("#/topics/kept/settings");
  await page.getByText("25 messages").waitFor();
  await edit(view, "retention.ms");
  for (const [typed, problem] of [["30", "Add a unit"], ["6M", "M could mean minutes or months"], ["86400000", "Add a unit"]] as const) {
    await dialog.getByLabel("Value").fill(typed);
    await dialog.getByText(problem).waitFor();
    expect(await button(view, "Change").last().isDisabled()).toBe(true);
  }
  await dialog.getByLabel("Value").fill("7 days");
  await dialog.getByRole("button", { name: "Change" }).dblclick();
  await dialog.getByText("delete the messages older than 7 days. At present there are none.").waitFor();
  expect([await settingOf("kept", "retention.ms"), await view.complaints()]).toEqual(["30d", []]);
  await dialog.getByRole("button", { name: "Change", exact: true }).click();
  await expect.poll(() => settingOf("kept", "retention.ms")).toBe("7d");

  await edit(view, "retention.bytes");
  await dialog.getByLabel("Value").fill("500");
  await dialog.getByText("Add a unit, as in 500MiB or 500GiB.").waitFor();
});

test("a reset to the default, compaction and a group's retention say what they delete", async () => {
  await broker.call("POST", "/topics", { name: "forever", settings: { "retention.ms": "none" } });
  await produce("forever", 3);
  const { view, page, dialog } = await open("#/topics/forever/settings");
  const change = async (name: string, value: string, loss: string | RegExp) => {
    await edit(view, name);
    await dialog.getByLabel("Value").fill(value);
    await page.keyboard.press("Enter");
    await dialog.getByText(loss).waitFor();
    await click(view, "Cancel");
  };
  await edit(view, "retention.ms");
  await click(view, "Reset to default…");
  await dialog.getByText("delete the messages older than 400d. At present there are none.").waitFor();
  await click(view, "Cancel");
  await change("cleanup.policy", "compact", "each message whose key has a newer message. That may be up to 3 messages");
  expect([await settingOf("forever", "retention.ms"), await settingOf("forever", "cleanup.policy")]).toEqual(["none", "delete"]);

  const queue = queueOf(broker, "holding");
  await queue.enqueue(5, "mail");
  await queue.fail(1);
  await view.goto("#/groups/holding/settings");
  await change("queue.retention.hold", "false", "up to 4 unfinished jobs");
  await change("queue.result.retention.ms", "1h", /ended more than 1h ago\. That may be up to .* in 1 result topic/);
  await click(view, "Delete group");
  await dialog.getByText("with 4 unfinished jobs and 1 failed job").waitFor();
});

// -- what is confirmed is what was shown -------------------------------------------------------------------------------

test("a retry of matches runs the failed jobs, whichever rows are on the screen", async () => {
  const queue = queueOf(broker, "retries");
  await queue.enqueue(3, "charge", { customer: "acme" });
  await queue.fail(3);
  await queue.enqueue(160, "remind", { customer: "acme" }, { "logmq-job-delay": "30d" });
  const { view, page, dialog } = await open("#/tasks/jobs?group=retries&search=acme");
  await click(view, "Retry matches…");
  await dialog.getByText("Left alone: 160 delayed jobs.").waitFor();
  await page.setViewportSize(PHONE);
  expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
  await click(view, "Retry 3 jobs");
  await page.getByText("Made 3 jobs ready; left 160 delayed jobs").waitFor();
  expect(await queue.counts()).toMatchObject({ ready: 3, delayed: 160, failed: 0 });
});

test("a cancellation of matches covers all jobs that have not started, and names the rest", async () => {
  const queue = queueOf(broker, "keyed");
  await queue.enqueue(4, "sync", { customer: "acme" });
  await queue.fail(1);
  await queue.take(2);
  await queue.enqueue(200, "sync", { customer: "acme" }, { "logmq-job-exclusive": "acme" });
  await expect.poll(queue.counts).toMatchObject({ ready: 2, waiting: 199, running: 2, failed: 1 });
  const { view, page, dialog } = await open("#/tasks/jobs?group=keyed&search=acme");
  await click(view, "Cancel matches…");
  await dialog.getByText("Left alone: 2 running jobs and 1 failed job.").waitFor();
  expect(await dialog.innerText()).not.toContain("told to stop");
  await click(view, "Cancel 201 jobs");
  await page.getByText("Cancelled 201 jobs; left 2 running jobs and 1 failed job").waitFor();
  expect(await queue.counts()).toMatchObject({ ready: 0, waiting: 0, running: 2, failed: 1 });

  await click(view, "Cancel matches…");
  await dialog.getByRole("checkbox", { name: "Running (2)" }).check();
  await dialog.getByRole("checkbox", { name: "Failed (1)" }).check();
  await dialog.getByText("This also erases up to 1 dead letter").waitFor();
  await dialog.getByText("The workers are told to stop 2 running jobs.").waitFor();
});

test("Cancel all spares the jobs that arrive after the count, and shows that it is working", async () => {
  const queue = queueOf(broker, "growing");
  await queue.enqueue(5, "mail");
  const { view, page, dialog } = await open(`#/queues/growing/${queue.topic}`);
  await click(view, "Cancel all…");
  await button(view, "Cancel 5 jobs").waitFor();
  await queue.enqueue(200, "mail");
  const answer = await holdAnswer(page, "**/jobs/cancel");
  await click(view, "Cancel 5 jobs");
  await dialog.getByRole("progressbar").waitFor();
  await page.keyboard.press("Escape");
  answer.release();
  await page.getByText("Cancelled 5 jobs").waitFor();
  expect(await queue.counts()).toMatchObject({ ready: 200 });
});

test("before words change jobs, the dialog says that they match parts of values, and offers Exact", async () => {
  const queue = queueOf(broker, "words");
  await queue.enqueue(13, "bill", { customer: "initech-eu" });
  await queue.enqueue(120, "bill", { customer: "initech" });
  const { view, page, dialog } = await open("#/tasks/jobs?group=words&search=initech");
  await click(view, "Cancel matches…");
  await button(view, "Cancel 133 jobs").waitFor();
  await dialog.getByText("Words also match parts of values").waitFor();
  await click(view, 'Use Exact: customer="initech"');
  await page.waitForURL(/argument=/);
  await click(view, "Cancel matches…");
  await click(view, "Cancel 120 jobs");
  await expect.poll(queue.counts).toMatchObject({ ready: 13 });
});

test("the offer of Exact covers an argument that was passed by position and by name, and says what it leaves out", async () => {
  const queue = queueOf(broker, "mixed");
  const byPosition = (count: number, call: object) => broker.call("POST", `/topics/${queue.topic}/records`, { records: Array(count).fill({ value: { args: ["initech", 1], ...call } }) });
  await queue.enqueue(3, "charge", { customer: "initech", order: 100 });
  await byPosition(120, { task: "charge", names: ["customer", "order"] }); // only these are among the rows
  const { view, page, dialog } = await open("#/tasks/jobs?group=mixed&search=initech");
  await click(view, "Cancel matches…");
  await dialog.getByText("Finds all 123 jobs.").waitFor();
  expect(await dialog.getByRole("button", { name: "Use Exact" }).allInnerTexts()).toEqual(['Use Exact: customer="initech"']);
  await page.keyboard.press("Escape");

  await byPosition(2, { task: "refund" }); // without the names of its parameters
  await click(view, "Search again");
  await view.rows("Jobs").getByText("refund").first().waitFor();
  await click(view, "Cancel matches…");
  await dialog.getByText("Finds 123 of the 125 jobs, and leaves out 2.").waitFor();
  await dialog.getByText("Finds 122 of the 125 jobs, and leaves out 3.").waitFor();
  expect(await dialog.getByRole("button", { name: "Use Exact" }).allInnerTexts()).toEqual(['Use Exact: customer="initech"', 'Use Exact: 0="initech"']);
});

test("a count of jobs outlasts a restart, and a new count has to be accepted", async () => {
  const own = await Broker.start();
  onTestFinished(() => own.remove());
  const queue = queueOf(own, "restarted");
  await queue.enqueue(5, "mail");
  const { view, page, dialog } = await open(`#/queues/restarted/${queue.topic}`, own);
  await click(view, "Cancel all…");
  await button(view, "Cancel 5 jobs").waitFor();
  await queue.enqueue(200, "mail");
  await own.stop();
  await page.getByText("has not responded").first().waitFor();
  let recounts = 0;
  page.on("request", (request) => request.url().endsWith("/jobs/cancel") && (recounts += 1));
  await Promise.all([page.waitForResponse("**/groups/restarted"), own.start()]); // the page asks for everything again
  expect(recounts).toBe(0);
  await click(view, "Cancel 5 jobs");
  await page.getByText("Cancelled 5 jobs").waitFor();
  expect(await queue.counts()).toMatchObject({ ready: 200 });

  await click(view, "Cancel all…");
  await button(view, "Cancel 200 jobs").waitFor();
  await queue.enqueue(10, "mail");
  await page.route("**/jobs/cancel", (route) => route.fulfill({ status: 409, json: { detail: "count again" } }), { times: 1 });
  await click(view, "Cancel 200 jobs");
  await dialog.getByText("from 200 jobs to 210 jobs").waitFor();
  expect(await button(view, "Cancel 210 jobs").isDisabled()).toBe(true);
  await dialog.getByLabel("Continue anyway").check();
  await click(view, "Cancel 210 jobs");
  await page.getByText("Cancelled 210 jobs").waitFor();
});

test("Delete messages spares the messages and the partitions that came after its count", async () => {
  await broker.call("POST", "/topics", { name: "emptied", partitions: 201 }); // more than one request names
  const produceTo = (...partitions: number[]) => broker.call("POST", "/topics/emptied/records", { records: partitions.map((partition) => ({ value: "a", partition })) });
  await produceTo(0, 0, 200);
  const { view, page, dialog } = await open("#/topics/emptied/settings");
  await choose(view, "Delete messages…");
  await dialog.getByLabel("to confirm").fill("emptied");
  await broker.call("PATCH", "/topics/emptied", { partitions: 202 });
  await produceTo(0, 1, 200, 201);
  await page.getByText("7 messages").first().waitFor();
  expect(await dialog.innerText()).toContain("This deletes 3 messages");
  await click(view, "Delete messages");
  await page.getByText(/^Deleted 3 messages .* of emptied/).waitFor();
  expect((await topicOf("emptied")).record_count).toBe(4);
});

test("Delete messages spares a new topic of the same name", async () => {
  await produce("reborn", 3);
  const { view, dialog } = await open("#/topics/reborn/settings");
  await choose(view, "Delete messages…");
  await dialog.getByLabel("to confirm").fill("reborn");
  await broker.call("DELETE", "/topics/reborn");
  await produce("reborn", 5);
  await click(view, "Delete messages");
  await dialog.getByText("was deleted and created again").waitFor();
  expect((await topicOf("reborn")).record_count).toBe(5);
});

test("a deletion that cannot spare later data points out that its amount has changed, and waits for consent", async () => {
  const queue = queueOf(broker, "swelling");
  await queue.enqueue(3, "mail");
  const { view, page, dialog } = await open(`#/topics/${queue.topic}/settings`);
  const grow = async (action: string, notice: RegExp) => {
    await expect.poll(() => button(view, action).last().isEnabled()).toBe(true);
    await queue.enqueue(10, "mail");
    await dialog.getByRole("alert").getByText(notice).waitFor();
    expect([await button(view, action).last().isDisabled(), await view.complaints()]).toEqual([true, []]);
    await dialog.getByLabel("Continue anyway").check();
    expect(await button(view, action).last().isEnabled()).toBe(true);
    await click(view, "Cancel");
  };
  await choose(view, "Delete topic…");
  await dialog.getByLabel("to confirm").fill(queue.topic);
  await grow("Delete topic", /from 3 messages .* to 13 messages/);

  await edit(view, "retention.bytes");
  await dialog.getByLabel("Value").fill("1B");
  await page.keyboard.press("Enter");
  await grow("Change and delete", /from about 13 of 13 messages to about 23 of 23 messages/);

  await view.goto("#/groups/swelling");
  await click(view, "Delete group");
  await dialog.getByLabel("to confirm").fill("swelling");
  await grow("Delete group", /from 23 unfinished jobs .* to 33 unfinished jobs/);
});

test("listed jobs that someone else has retried meanwhile are not cancelled", async () => {
  const queue = queueOf(broker, "revived");
  await queue.enqueue(3, "mail");
  await queue.fail(3);
  const { view, page } = await open(`#/queues/revived/${queue.topic}/failed`);
  await page.getByRole("searchbox").fill("mail");
  await click(view, "Cancel 3 jobs…");
  await broker.call("POST", `${queue.path}/jobs/retry`, { ids: ["0-0", "0-2"] });
  await click(view, "Cancel 3 jobs");
  await page.getByText("Cancelled 1 job; 2 jobs were no longer failed").waitFor();
  expect(await queue.counts()).toMatchObject({ ready: 2, failed: 0 });
});

test("a live tail drops the messages of a deleted topic, and shows all of the new one", async () => {
  await broker.call("POST", "/topics", { name: "followed" });
  const view = await openConsole({ url: broker.url });
  await view.follow("#/topics/followed?from=live");
  await produce("followed", 2, "former");
  await expect.poll(() => view.rows("Messages").count()).toBe(2);

  await click(view, "Pause"); // so that the tail reconnects only when the new topic is the longer one
  await broker.call("DELETE", "/topics/followed");
  await broker.call("POST", "/topics", { name: "followed" });
  await produce("followed", 3, "latter");
  await click(view, "Go on");
  await view.page.getByText("was deleted and created again").waitFor();
  await expect.poll(() => view.rows("Messages").allInnerTexts()).toEqual(Array(3).fill(expect.stringContaining("latter")));
});

test("a reset sets the offsets of its preview, and a late preview of another choice is not shown", async () => {
  await produce("moves", 10);
  await broker.call("PUT", "/groups/movers/offsets", { offsets: [{ topic: "moves", partition: 0, offset: 4 }] });
  const committed = async () => (await broker.call<{ offsets: { offset: number }[] }>("GET", "/groups/movers")).offsets[0]!.offset;
  const { view, page, dialog } = await open("#/groups/movers");
  await click(view, "Reset offsets…");
  const late = await holdAnswer(page, "**/reset");
  await click(view, "Preview");
  await late.isHeld;
  await dialog.getByRole("radio", { name: "Latest" }).check();
  late.release();
  await click(view, "Preview");
  await dialog.getByText("+6").waitFor();
  await clickAgain(view);
  await produce("moves", 5);
  expect(await committed()).toBe(4);
  await click(view, "Reset 1 offset");
  await page.getByText("1 offset of moves reset").waitFor();
  expect(await committed()).toBe(10);
});

test("a reset is refused if the group has read on since its preview", async () => {
  await produce("read-on", 40);
  const commit = (offset: number) => broker.call("PUT", "/groups/readers-on/offsets", { offsets: [{ topic: "read-on", partition: 0, offset }] });
  await commit(20);
  const { view, page, dialog } = await open("#/groups/readers-on");
  await click(view, "Reset offsets…");
  await click(view, "Preview");
  await dialog.getByText("−20").waitFor();
  await commit(35);
  await click(view, "Reset 1 offset");
  await dialog.getByText("has changed from 20 to 35").waitFor();

  await click(view, "Preview");
  await dialog.getByText("−35").waitFor();
  await click(view, "Reset 1 offset");
  await page.getByText("1 offset of read-on reset").waitFor();
});

test("a reset of a queue says how many jobs it drops, and that finished jobs run again", async () => {
  await queueOf(broker, "rewound").enqueue(8, "mail");
  const { view, dialog } = await open("#/groups/rewound");
  await click(view, "Reset offsets…");
  await click(view, "Preview");
  await dialog.getByRole("cell", { name: "stays" }).waitFor();
  await dialog.getByText("jobs that were done, failed or cancelled run again").waitFor();
  await dialog.getByRole("radio", { name: "Latest" }).check();
  await click(view, "Preview");
  await dialog.getByText("Up to 8 unfinished jobs are dropped").waitFor();
});

test("an event that later events of its key have overtaken is retried only after a second question", async () => {
  const queue = "/groups/movers-of-house/queues/addresses";
  await broker.call("PATCH", "/groups/movers-of-house/settings", { settings: { "queue.key.order": "true", "queue.job.records": "true" } });
  const records = ["old", "new"].flatMap((value) => ["ada", "bob", "eve"].map((key) => ({ key, value })));
  await broker.call("POST", "/topics/addresses/records", { records });
  for (const outcome of ["reject", "done"]) {
    const { jobs } = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take?count=3&timeout_ms=20000`);
    for (const { receipt } of jobs) await broker.call("POST", `${queue}/${outcome}`, { receipt });
  }
  const { view, page } = await open("#/queues/movers-of-house/addresses/failed");
  const confirm = async (failed: number, left: number) => {
    await page.getByRole("dialog", { name: "Retry out of order?" }).getByRole("alert").waitFor();
    expect(await broker.call("GET", queue)).toMatchObject({ failed });
    await click(view, "Retry out of order");
    await expect.poll(() => broker.call("GET", queue)).toMatchObject({ failed: left });
  };
  await click(view, "Retry job 0-0");
  await confirm(3, 2);
  await click(view, "Retry all…");
  await click(view, "Retry 2 jobs");
  await confirm(2, 0);
});

// -- an action is sent once --------------------------------------------------------------------------------------------

test("Stop ends the sending, and says how many messages are stored", async () => {
  await broker.call("POST", "/topics", { name: "repeated" });
  const { view, page, dialog } = await open("#/topics/repeated");
  await click(view, "Produce");
  await dialog.getByLabel("Repeat").fill("100000");
  const answer = await holdAnswer(page, "**/topics/repeated/records");
  await click(view, "Send 100,000 times");
  await answer.isHeld;
  await click(view, "Stop");
  answer.release();
  await dialog.getByText("Stopped: 1,000 of 100,000 messages stored").waitFor();
  expect((await topicOf("repeated")).record_count).toBe(1000);
});

test("the second click of a double click does nothing, even after the first has had its effect", async () => {
  const queue = queueOf(broker, "paused");
  await queue.enqueue(1, "mail");
  const { view, page, dialog } = await open(`#/queues/paused/${queue.topic}`);
  const changes: string[] = [];
  page.on("request", (request) => request.method() === "POST" && changes.push(request.url().split("/").at(-1)!));
  await click(view, "Pause");
  await button(view, "Resume").waitFor();
  await clickAgain(view);

  await view.goto(`#/topics/${queue.topic}`);
  await click(view, "Produce");
  await dialog.waitFor();
  await clickAgain(view); // beside the dialog
  await click(view, "Send");
  await dialog.getByText("Stored at offset 1").waitFor();
  await clickAgain(view);
  await page.keyboard.press("Escape");
  await expect.poll(() => view.rows("Messages").count()).toBe(2);
  expect(changes).toEqual(["pause", "records"]);
});

test("after a lost answer the page says that the change may have been made, without a tick", async () => {
  const queue = queueOf(broker, "lost");
  await queue.enqueue(1, "mail");
  const { view, page, dialog } = await open(`#/queues/lost/${queue.topic}`);
  await loseAnswer(page, "**/pause");
  await click(view, "Pause");
  await page.locator(".toast-warning").getByText("The change may have been made anyway").waitFor();

  await view.goto(`#/topics/${queue.topic}`);
  await click(view, "Produce");
  await loseAnswer(page, `**/topics/${queue.topic}/records`);
  await click(view, "Send");
  await dialog.getByText("The message may have been stored anyway.").waitFor();
});

// -- copies ------------------------------------------------------------------------------------------------------------

test("a copy goes on after stray clicks, and says that its target is partial after a stop or a crash", async () => {
  const own = await Broker.start();
  onTestFinished(() => own.remove());
  for (let number = 0; number < 6; number += 1) await produce("source", 100, "x".repeat(8000), own);
  await own.call("POST", "/topics", { name: "target" });
  const slowDown = () => own.call("PUT", "/quotas/default", { produce: 1000 }); // so that a copy cannot end
  await slowDown();
  const { view, page, dialog } = await open("#/topics/source/partitions", own);
  let copies = 0;
  page.on("request", (request) => request.url().endsWith("/copies") && (copies += 1));
  await choose(view, "Copy…");
  await dialog.getByRole("radio", { name: "An existing topic" }).check();
  await dialog.getByLabel("Topic", { exact: true }).fill("target");
  await click(view, "Copy");
  await dialog.getByText(/^[1-9]\d* messages, /).waitFor();
  await clickAgain(view);
  await page.mouse.click(5, 5);
  await click(view, "Stop");
  await dialog.getByText(/^The copy was stopped\. target may have only a part of the copy: about \d+ messages.*Do not delete source\./).waitFor();
  expect(copies).toBe(1);

  await own.call("DELETE", "/quotas/default"); // and with it the debt of the first copy
  await slowDown();
  await dialog.getByRole("radio", { name: "A new topic" }).check();
  await dialog.getByLabel("Topic", { exact: true }).fill("fresh");
  await click(view, "Copy");
  await dialog.getByText(/^\d+ messages, /).waitFor();
  await own.stop("SIGKILL");
  await dialog.getByText(/If the topic fresh exists now, it may have only a part of the messages.*Do not delete source\./).waitFor();
});

test("a copy gets a retention only on request, and is warned of that of its target", async () => {
  await broker.call("POST", "/topics", { name: "brief", settings: { "retention.ms": "1h" } });
  await produce("brief", 2);
  const { view, page, dialog } = await open("#/topics/brief");
  await choose(view, "Copy…");
  await dialog.getByLabel("Copy the retention too").check();
  await dialog.getByText("deletes the messages older than 1h from brief-copy").waitFor();
  await dialog.getByLabel("Copy the retention too").uncheck();
  await dialog.getByLabel("Until").fill("2027-02-30");
  await dialog.getByText("Write a time").waitFor();
  await dialog.getByLabel("Until").fill("2999-01-01");
  await dialog.getByText("Before Wed 2999-01-02 00:00:00").waitFor();
  await click(view, "Copy");
  await page.getByRole("heading", { name: "brief-copy" }).waitFor();
  expect([(await topicOf("brief-copy")).record_count, await settingOf("brief-copy", "retention.ms")]).toEqual([2, "none"]);

  await choose(view, "Copy…");
  await dialog.getByRole("radio", { name: "An existing topic" }).check();
  await dialog.getByLabel("Topic", { exact: true }).fill("brief");
  await dialog.getByText("deletes the messages older than 1h from brief.").waitFor();
});
