/** Counts, lag and open transactions, on a broker of their own. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { Broker, PYTHON, REPOSITORY } from "./support/broker";
import { openConsole, PHONE } from "./support/console";

let broker: Broker;

const commit = (group: string, topic: string, offset: number) =>
  broker.call("PUT", `/groups/${group}/offsets`, { offsets: [{ topic, partition: 0, offset }] });

beforeAll(async () => {
  broker = await Broker.start();
  await broker.call("POST", "/topics", { name: "orders", partitions: 2 });
  await broker.call("POST", "/topics", { name: "table", settings: { "cleanup.policy": "compact" } });
  const records = [0, 0, 0, 1, 1].map((partition) => ({ value: "v", partition }));
  await broker.call("POST", "/topics/orders/records", { records });
  await broker.call("POST", "/topics/table/records", { key: "k", value: "v" });
  await broker.say([`PRODUCE lines ${"x".repeat(96)}`]);
  await Promise.all([commit("billing", "orders", 1), commit("archive", "lines", 0), commit("archive", "table", 0)]);
});

afterAll(() => broker.remove());

test("lag in bytes has a column of its own, and partitions without a commit count", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/groups");
  const column = (name: string) => view.rows("Groups").locator(name).allInnerTexts();
  await expect.poll(() => column(".cell-lag")).toEqual(["1", "4"]);
  expect(await column(".cell-lag-bytes")).toEqual(["100 B", "–"]);
  await view.goto("#/groups/billing");
  await view.page.getByText("lag 4 messages").waitFor();
  expect(await view.rows("Offsets by partition").locator(".cell-lag").allInnerTexts()).toEqual(["2", "2"]);
  await view.goto("#/groups/archive");
  await view.page.getByText("lag 1 message and 100 B").waitFor();
});

test("a compacted topic says so", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/topics");
  await expect.poll(() => view.rows("Topics").filter({ hasText: "compacted" }).locator(".name").allInnerTexts()).toEqual(["table"]);
  await view.goto("#/topics/table");
  await view.page.getByRole("heading", { name: "table" }).waitFor();
  await view.page.getByText("compacted").waitFor();
});

test("an open transaction is named until it ends, and its marker is not a message", async () => {
  await broker.call("POST", "/topics", { name: "held" });
  await commit("waiting", "held", 0);
  onTestFinished(() => broker.call("DELETE", "/groups/waiting"));
  const script = join(REPOSITORY, "tests/integration/console/transaction.py");
  const producer = spawn(PYTHON, [script, String(broker.port), "held", "<b>billing-1"], { stdio: ["pipe", "pipe", "inherit"] });
  onTestFinished(() => void producer.kill());
  await once(producer.stdout, "data");
  const view = await openConsole({ url: broker.url, size: PHONE });
  const notice = view.page.getByText(/^<b>billing-1 \(producer \d+\): held\/0 from offset 0\. Open since 2\d{3}-.* Its timeout is 10 min\.$/);
  for (const page of ["#/groups/waiting", "#/topics/held"]) {
    await view.goto(page);
    await notice.waitFor();
  }
  expect([await view.complaints(), await view.overhang()]).toEqual([[], 0]);
  producer.stdin.end();
  await notice.waitFor({ state: "detached" });
  await view.page.getByText("1 message", { exact: true }).waitFor();
});

test("the dialogs that delete also count and delete the messages that an open transaction hides", async () => {
  const produce = (count: number) => broker.call("POST", "/topics/hidden/records", { records: Array(count).fill({ key: "k", value: "v" }) });
  await produce(10);
  const script = join(REPOSITORY, "tests/integration/console/transaction.py");
  const producer = spawn(PYTHON, [script, String(broker.port), "hidden", "billing-2"], { stdio: ["pipe", "pipe", "inherit"] });
  onTestFinished(() => void producer.kill());
  await once(producer.stdout, "data");
  await produce(100);

  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  await view.goto("#/topics/hidden");
  const ask = async (action: string) => {
    await view.page.getByLabel("More actions").click();
    await view.page.getByText(action).click();
    await dialog.getByText("at most 111 messages").waitFor();
  };
  await ask("Delete topic…");
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await ask("Delete messages…");
  await dialog.getByRole("textbox").fill("hidden");
  await dialog.getByRole("button", { name: "Delete messages" }).click();
  producer.stdin.end();
  await view.page.getByText("Deleted at most 111 messages").waitFor();
  expect(await broker.call("GET", "/topics/hidden")).toMatchObject({ partitions: [{ log_start_offset: 111 }] });
});

test("a lower retention and an emptying name a group whose unread messages an open transaction hides", async () => {
  const timestamp_ms = Date.now() - 3 * 86_400_000;
  const produce = (count: number) => broker.call("POST", "/topics/aged/records", { records: Array(count).fill({ key: "k", value: "v", timestamp_ms }) });
  await produce(10);
  await commit("audit", "aged", 10);
  const script = join(REPOSITORY, "tests/integration/console/transaction.py");
  const producer = spawn(PYTHON, [script, String(broker.port), "aged", "billing-3", String(timestamp_ms)], { stdio: ["pipe", "pipe", "inherit"] });
  onTestFinished(() => void producer.kill());
  await once(producer.stdout, "data");
  await produce(100);

  const view = await openConsole({ url: broker.url });
  const dialog = view.page.getByRole("dialog");
  await view.goto("#/topics/aged/settings");
  await view.page.getByRole("listitem").filter({ has: view.page.getByRole("heading", { name: "retention.ms", exact: true }) }).getByRole("button").click();
  await dialog.getByLabel("Value").fill("1d");
  await view.page.keyboard.press("Enter");
  await dialog.getByText("That is").waitFor();
  expect(await dialog.innerText()).toContain("audit would lose up to 101 messages");

  await dialog.getByRole("button", { name: "Cancel" }).click();
  await view.page.getByLabel("More actions").click();
  await view.page.getByText("Delete messages…").click();
  await dialog.getByText("An open transaction hides some of them, which audit may not have read.").waitFor();
});

test("a refusal does not look like a group that keeps up, or like a topic that nobody reads", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/groups/billing");
  await view.page.getByText("lag 4 messages").waitFor();
  const problem = { code: "NOT_LEADER", title: "Not leader", detail: "orders/1 has no leader", status: 503 };
  await view.page.route((url) => url.pathname.startsWith("/groups"), (route) => route.fulfill({ status: 503, json: problem }));
  await view.page.getByRole("alert").getByText("has no leader").waitFor();
  await view.goto("#/topics/orders");
  await view.page.getByLabel("More actions").click();
  await view.page.getByText("Delete messages…").click();
  await view.page.getByText("The broker could not say which groups read this topic.").waitFor();
});
