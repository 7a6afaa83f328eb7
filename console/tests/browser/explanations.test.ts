/** Screens and dialogs say what was lost, what would be deleted, what was searched, and why a button is disabled. */

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker } from "./support/broker";
import { type Console, openConsole } from "./support/console";
import { button, click } from "./support/steps";

const DAY_MS = 86_400_000;

let broker: Broker;
let folder: string;

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), "logmq-explanations-"));
  const fields = [{ name: "weight", type: "float" }, { name: "id", type: "long" }];
  writeFileSync(join(folder, "parcel.avsc"), JSON.stringify({ type: "record", name: "Parcel", fields }));
  broker = await Broker.start(0, ["--retention-check-interval-ms", "500", "--schema-dir", folder, "--backup", join(folder, "backup")]);
});

afterAll(async () => {
  await broker.stop("SIGKILL"); // it would wait for its backup
  await broker.remove();
  rmSync(folder, { recursive: true });
});

async function open(hash: string) {
  const view = await openConsole({ url: broker.url });
  await view.goto(hash);
  return { view, page: view.page, dialog: view.page.getByRole("dialog") };
}

const produce = (topic: string, records: object[]) => broker.call("POST", `/topics/${topic}/records`, { records });
const commit = (group: string, topic: string, offset: number) => broker.call("PUT", `/groups/${group}/offsets`, { offsets: [{ topic, partition: 0, offset }] });
const many = <T>(length: number, make: (index: number) => T) => Array.from({ length }, (_, index) => make(index));
const values = (view: Console) => view.rows("Messages").locator(".cell-value").allInnerTexts();

async function find({ page }: Console, text: string): Promise<void> {
  await page.getByRole("searchbox").fill(text);
  await page.keyboard.press("Enter");
}

test("a lower retention says how many messages go and who has not read them, and the group then shows its loss", async () => {
  await produce("aging", many(10, (index) => ({ value: "a", timestamp_ms: Date.now() - (index < 6 ? 9 : 2) * DAY_MS })));
  await commit("slow", "aging", 2);
  await commit("quick", "aging", 7);
  const { view, page, dialog } = await open("#/topics/aging/settings");
  const change = async (value: string) => {
    await page.getByRole("listitem").filter({ has: page.getByRole("heading", { name: "retention.ms", exact: true }) }).getByRole("button").click();
    await dialog.getByLabel("Value").fill(value);
    await page.keyboard.press("Enter");
  };
  await change("30d");
  await dialog.getByText("At present there are none.").waitFor();
  await click(view, "Cancel");
  await change("1d");
  await dialog.getByText("That is 10 of 10 messages.").waitFor();
  await dialog.getByText("quick would lose 3 messages and slow would lose 8 messages.").waitFor();
  await click(view, "Cancel");
  await change("7d");
  await dialog.getByText("That is 6 of 10 messages.").waitFor();
  await dialog.getByText("have been read: slow would lose 4 messages.").waitFor();
  await click(view, "Change and delete");

  await view.goto("#/groups/slow");
  await page.getByText("The group has lost 4 messages of aging").waitFor();
  await commit("slow", "aging", 10); // the broker remembers the loss, although the offsets no longer show it
  await view.goto("#/groups");
  await expect.poll(() => view.rows("Groups").locator(".cell-name").allInnerTexts()).toEqual(["quick", expect.stringMatching(/^slow\s*lost messages$/)]);
});

test("numbers of Avro are shown and compared with the digits that they have", async () => {
  await broker.call("POST", "/topics", { name: "parcels", settings: { "value.encoding": "avro:parcel.avsc" } });
  const parcels = ["cdcccc3d8280808080808020", "3333333f8080808080808020"]; // 0.1 and 2^53 + 1; 0.7 and 2^53
  await produce("parcels", parcels.map((hex) => ({ value: { base64: Buffer.from(hex, "hex").toString("base64") } })));
  const [light, heavy] = ['{"weight":0.1,"id":"9007199254740993"}', '{"weight":0.7,"id":"9007199254740992"}'];
  const { view } = await open("#/topics/parcels");
  const found = { "weight = 0.1": light, "weight > 0.1": heavy, "id = 9007199254740993": light, "id = 9007199254740992.0": heavy, "id > 9007199254740992": light };
  for (const [condition, value] of Object.entries(found)) {
    await find(view, condition);
    await expect.poll(() => values(view), { message: condition }).toEqual([value]);
  }
});

test("a search shows the newest or the oldest matches of all partitions", async () => {
  await broker.call("POST", "/topics", { name: "spread", partitions: 2 });
  const start_ms = Date.now() - DAY_MS;
  await produce("spread", many(3000, (index) => ({ value: { n: index }, partition: index % 2, timestamp_ms: start_ms + index })));
  const { view, page } = await open("#/topics/spread?search=n");
  const expectRange = async (words: string, first: number[], last: number) => {
    await page.getByText(words).waitFor();
    expect((await values(view)).slice(0, 2)).toEqual(first.map((n) => `{"n":${n}}`));
    await view.rows("Messages").first().focus();
    await page.keyboard.press("End");
    await expect.poll(async () => (await values(view)).at(-1)).toBe(`{"n":${last}}`);
  };
  await expectRange("The newest 1,000 that match", [2999, 2998], 2000);
  await view.goto("#/topics/spread?from=earliest&where=n+>+9");
  await expectRange("The first 1,000 that match", [10, 11], 1009);
});

test("a backward search of a plain topic finds each message once", async () => {
  await broker.call("POST", "/topics", { name: "lines", format: "plain" });
  await produce("lines", many(900, (index) => ({ value: `line ${index} `.padEnd(101, "x") })));
  const { view, page } = await open("#/topics/lines?search=line");
  await page.getByText("900 found, 900 messages searched").waitFor();
  expect((await values(view))[0]).toMatch(/^line 899/);
});

test("a topic with many partitions is searched whole, and a condition says that it concerns values", async () => {
  await broker.call("POST", "/topics", { name: "wide", partitions: 65 });
  await produce("wide", [{ key: "k7", value: "needle", partition: 64 }]);
  const { view, page } = await open("#/topics/wide");
  await find(view, "needle");
  await expect.poll(() => values(view)).toEqual(["needle"]);
  expect(await page.getByLabel("Partition", { exact: true }).inputValue()).toBe("");
  await find(view, "key = k7");
  await page.getByText("Conditions concern the fields of values.").waitFor();
});

test("a form says why its button is disabled, and why the broker has refused it", async () => {
  const { view, page, dialog } = await open("#/access/quotas");
  await click(view, "Add quota");
  await dialog.getByText("Enter a user.").waitFor();
  await dialog.getByLabel("User").fill("alice ");
  await dialog.getByText("Enter at least one rate.").waitFor();
  expect([await button(view, "Add").isDisabled(), await view.complaints()]).toEqual([true, []]);
  await dialog.getByLabel("Read rate").fill("1MiB");
  await click(view, "Add");
  await dialog.getByText("The user 'alice ' begins or ends with a space").waitFor();
  await click(view, "Cancel");

  for (const [hash, action, reason] of [["#/access", "Add user", "Enter a name."], ["#/topics", "Create topic", "Enter a name."]] as const) {
    await view.goto(hash);
    await page.getByRole("button", { name: action }).first().click();
    await dialog.getByText(reason).waitFor();
    await click(view, "Cancel");
  }
});

test("a backup whose folder was deleted is not called up to date, and its failure is shown once", async () => {
  await expect.poll(() => broker.call("GET", "/backup")).toMatchObject({ state: "ok", lag_s: 0 });
  rmSync(join(folder, "backup"), { recursive: true });
  await produce("aging", [{ value: "a" }]); // an idle broker looks only once a minute
  const { page } = await open("#/");
  await page.getByText("is not working, and has no known point to restore").waitFor();
  expect(await page.getByText("is not working").count()).toBe(1);
});
