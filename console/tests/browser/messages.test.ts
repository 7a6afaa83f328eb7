import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import type { Page } from "playwright-core";
import { expect, inject, onTestFinished, test } from "vitest";
import type { Topic } from "../../src/api/types";
import { Broker } from "./support/broker";
import { openConsole } from "./support/console";
import { ORDER_COUNT } from "./support/seed";

const url = inject("url");

const toTheEnd = (page: Page) => page.evaluate(() => scrollTo(0, document.documentElement.scrollHeight));

async function makeTopic(name: string, partitions = 1): Promise<void> {
  await post("/topics", { name, partitions });
}

async function post(path: string, body: unknown): Promise<void> {
  const response = await fetch(url + path, { method: "POST", body: JSON.stringify(body), headers: { "Content-Type": "application/json" } });
  if (!response.ok) throw new Error(await response.text());
}

test("scrolling reads all messages, newest first across partitions, and few rows exist at a time", async () => {
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/orders");
  await expect.poll(() => view.rows("Messages").first().innerText()).toContain('"order":49499');
  const end = page.getByText(`${ORDER_COUNT.toLocaleString("en-US")} messages, newest first`);
  await expect.poll(() => toTheEnd(page).then(() => end.isVisible())).toBe(true);
  await toTheEnd(page);
  await expect.poll(() => view.rows("Messages").last().innerText()).toContain('"order":48000');
  expect(await view.rows("Messages").count()).toBeLessThan(60);
});

test("messages are read from the oldest, an offset, or a time", async () => {
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/orders");
  const first = () => view.rows("Messages").first().innerText();
  await page.getByRole("radio", { name: "Oldest" }).check();
  await expect.poll(first).toContain('"order":48000');
  await page.getByRole("combobox", { name: "Partition" }).selectOption("1");
  await page.getByRole("radio", { name: "From…" }).check();
  await page.getByRole("textbox", { name: "Offset or time" }).fill("200");
  await page.keyboard.press("Enter");
  await expect.poll(first).toMatch(/^1\s+200\b/);
  await page.getByRole("textbox", { name: "Offset or time" }).fill("10m ago");
  await page.keyboard.press("Enter");
  await expect.poll(async () => Number(/"order":(\d+)/.exec(await first())?.[1])).toBeGreaterThan(49_100);
  expect(page.url()).toContain("from=10m+ago");
  await page.reload();
  await expect.poll(async () => Number(/"order":(\d+)/.exec(await first())?.[1])).toBeGreaterThan(49_100);
  await page.getByRole("textbox", { name: "Offset or time" }).fill("yesteryear");
  await page.getByText("an offset, or a time such as").waitFor();
});

test("a link within the topic opens what it names", async () => {
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/orders?search=utrecht");
  await page.getByText(/^\d+ found/).waitFor();
  await page.getByRole("link", { name: "Messages" }).click();
  await page.getByText(/newest first$/).waitFor();
  expect(await page.getByRole("searchbox").inputValue()).toBe("");
  await page.evaluate(() => (location.hash = "#/topics/orders?partition=1&from=200"));
  await expect.poll(() => view.rows("Messages").first().innerText()).toMatch(/^1\s+200\b/);
  await page.goBack();
  await page.getByText(/newest first$/).waitFor();
});

test("an offset that a partition no longer keeps stands for its first one", async () => {
  const broker = await Broker.start(0, ["--retention-check-interval-ms", "100ms"]);
  onTestFinished(() => broker.remove());
  await broker.call("POST", "/topics", { name: "trimmed", partitions: 2, settings: { "segment.bytes": "16KiB", "retention.bytes": "16KiB" } });
  const records = (partition: number, length: number) => Array.from({ length }, () => ({ partition, value: "x".repeat(1000) }));
  for (const each of [records(1, 5), records(0, 30), records(0, 30), records(0, 30)]) {
    await broker.call("POST", "/topics/trimmed/records", { records: each });
  }
  const first = async () => (await broker.call<Topic>("GET", "/topics/trimmed")).partitions[0]!.log_start_offset;
  await expect.poll(first).toBeGreaterThan(0);
  const view = await openConsole({ url: broker.url });
  await view.goto("#/topics/trimmed?from=0");
  await expect.poll(() => view.rows("Messages").count()).toBeGreaterThan(5);
});

test("a tail that is paused before its first message misses none", async () => {
  await makeTopic("paused");
  const view = await openConsole();
  const { page } = view;
  await view.follow("#/topics/paused?from=live");
  await page.getByRole("button", { name: "Pause" }).click();
  await post("/topics/paused/records", { value: "meanwhile" });
  await page.getByRole("button", { name: "Go on" }).click();
  await view.rows("Messages").getByText("meanwhile").waitFor();
});

test("a tail says that it is cut off until the broker answers again", async () => {
  const view = await openConsole();
  let attempts = 0;
  await view.page.route(/\/stream\?/, (route) => {
    attempts += 1;
    if (attempts === 1) return route.abort(); // later ones stay without an answer
  });
  await view.goto("#/topics/greetings?from=live");
  await expect.poll(() => attempts).toBe(2);
  await view.page.waitForTimeout(500);
  expect(await view.page.locator(".feed-words").innerText()).toBe("The live stream was interrupted. Reconnecting…");
});

test("a large JSON value opens at once", async () => {
  await makeTopic("large");
  await post("/topics/large/records", { value: Object.fromEntries(Array.from({ length: 2000 }, (_, index) => [`field${index}`, [1, { a: null }]])) });
  const view = await openConsole();
  await view.goto("#/topics/large");
  await view.rows("Messages").first().click();
  await expect.poll(() => view.page.locator(".payload").last().textContent()).toContain('  "field1999": [\n    1,\n    {\n      "a": null\n');
  expect(await view.page.locator(".payload span").count()).toBeLessThan(5000);
});

test("of a megabyte of JSON the beginning is shown, and more on request", async () => {
  await makeTopic("megabyte");
  await post("/topics/megabyte/records", { value: Array.from({ length: 100_000 }, (_, index) => index) });
  const view = await openConsole();
  await view.goto("#/topics/megabyte");
  await view.rows("Messages").first().click();
  const length = async () => (await view.page.locator(".payload").last().textContent())!.length;
  await expect.poll(length).toBeGreaterThan(60_000);
  const before = await length();
  await view.page.getByRole("button", { name: "Show more" }).click();
  await expect.poll(length).toBeGreaterThan(2 * before);
});

test("letters that JSON escapes are shown and found as text", async () => {
  await makeTopic("escaped");
  await post("/topics/escaped/records", { value: String.raw`{"name": "Garc\u00eda"}` });
  const view = await openConsole();
  await view.goto("#/topics/escaped");
  await expect.poll(() => view.rows("Messages").first().innerText()).toContain('{"name": "García"}');
  await view.page.getByRole("searchbox").fill("garcía");
  await view.page.keyboard.press("Enter");
  await expect.poll(() => view.page.locator(".grid-messages mark").first().innerText()).toBe("García");
  await view.rows("Messages").first().click();
  await expect.poll(() => view.page.locator(".payload").last().innerText()).toBe('{\n  "name": "García"\n}');
});

test("a plain topic is read backward, too, though its offsets are bytes", async () => {
  const view = await openConsole();
  await view.goto("#/topics/greetings");
  await expect.poll(() => view.rows("Messages").first().innerText()).toContain("hello number 799");
  const end = view.page.getByText("800 messages, newest first");
  await expect.poll(() => toTheEnd(view.page).then(() => end.isVisible())).toBe(true);
  await toTheEnd(view.page);
  await expect.poll(() => view.rows("Messages").last().innerText()).toContain("hello number 0,");
});

test("a message shows JSON as it was written, its bytes, its headers, and can be downloaded", async () => {
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/users.changelog?from=earliest");
  await view.rows("Messages").first().click();
  const message = page.getByRole("region", { name: "Offset 0" });
  await expect.poll(() => message.locator(".payload").last().innerText()).toBe(
    '{\n  "id": 12345678901234567000,\n  "name": "User 0"\n}',
  );
  await message.getByRole("radio", { name: "Hex" }).check();
  await message.getByText("00000000").waitFor();
  const [download] = await Promise.all([page.waitForEvent("download"), message.getByRole("link", { name: "Download value" }).click()]);
  expect(download.suggestedFilename()).toMatch(/^users\.changelog-0-0/);
  expect(await text(await download.createReadStream())).toBe('{"id":12345678901234567000,"name":"User 0"}');
  await view.rows("Messages").nth(6).click();
  await page.getByRole("region", { name: "Offset 6" }).getByText("null: there is no value").waitFor();
  expect(await view.complaints()).toEqual([]);
  await page.keyboard.press("Escape");
  await expect.poll(() => page.locator(".beside").count()).toBe(0);
  await view.goto("#/topics/orders");
  await view.rows("Messages").first().click();
  await page.locator(".headers").getByText("checkout").waitFor();
});

test("a search marks what it found, says how far it looked, and ends", async () => {
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/orders");
  await page.getByRole("searchbox").fill("utrecht");
  await page.keyboard.press("Enter");
  await page.getByText(/^\d+ found, 1,500 messages searched$/).waitFor();
  const found = Number.parseInt(await page.locator(".feed-words").innerText(), 10);
  expect(found).toBeGreaterThan(100);
  expect(await page.locator(".grid-messages mark").first().innerText()).toBe("Utrecht");
  await page.getByRole("checkbox", { name: "value" }).uncheck();
  await page.getByText("No message contains this text.").waitFor();
  await page.getByRole("searchbox").fill("checkout");
  await page.keyboard.press("Enter");
  await page.getByText(/^The newest 1,000 that match/).waitFor();
  expect(await view.complaints()).toEqual([]);
});

test("a message is produced with key, headers and JSON, repeated, and sent again", async () => {
  await makeTopic("produced", 2);
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/produced");
  await page.getByRole("button", { name: "Produce" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("radio", { name: "JSON" }).check();
  await dialog.getByLabel("Value", { exact: true }).fill('{"id": 1,}');
  await dialog.getByText("This is not JSON").waitFor();
  expect(await dialog.getByRole("button", { name: "Send" }).isDisabled()).toBe(true);
  await dialog.getByLabel("Value", { exact: true }).fill('{"id": 98765432109876543210}');
  await dialog.getByLabel("Key").fill("customer-1");
  await dialog.getByLabel("Partition").selectOption("1");
  await dialog.getByRole("button", { name: "Add header" }).click();
  await dialog.getByLabel("Name of header 1").fill("source");
  await dialog.getByLabel("Value of header 1").fill("console");
  expect(await view.complaints()).toEqual([]);
  await page.keyboard.press("Control+Enter");
  await dialog.getByText("Stored at partition 1, offset 0").waitFor();
  await dialog.getByLabel("Repeat").fill("2500");
  await dialog.getByRole("button", { name: "Send 2,500 times" }).click();
  await dialog.getByText("2,500 messages stored").waitFor();
  await page.keyboard.press("Escape");

  await page.getByRole("button", { name: "Refresh" }).click();
  await view.rows("Messages").first().click();
  const message = page.getByRole("region", { name: "Partition 1, offset 2,500" });
  await message.getByText("98765432109876543210").waitFor();
  await message.getByRole("button", { name: "Produce again" }).click();
  expect(await dialog.getByLabel("Key").inputValue()).toBe("customer-1");
  expect(await dialog.getByLabel("Value of header 1").inputValue()).toBe("console");
  await dialog.getByRole("radio", { name: "Base64" }).check();
  await dialog.getByLabel("Value", { exact: true }).fill("AP8=");
  await page.keyboard.press("Control+Enter");
  await dialog.getByText(/^Stored at partition/).waitFor();
  const { records } = (await (await fetch(`${url}/topics/produced/records?offset=-1&partition=${/partition (\d)/.exec(await dialog.innerText())![1]}`)).json()) as { records: { value: unknown }[] };
  expect(records[0]!.value).toEqual({ base64: "AP8=" });
});

test("from any message of a key it is one step to the newest", async () => {
  await makeTopic("table", 3);
  const records = Array.from({ length: 300 }, (_, number) => ({ key: "customer/2", value: `v${number}` }));
  await post("/topics/table/records", { records });
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/table?from=earliest");
  await view.rows("Messages").first().click();
  await page.getByRole("button", { name: "Newest with this key" }).click();
  await page.getByRole("region", { name: /offset/ }).getByText("v299", { exact: true }).waitFor();
});

test("from any message of a key it is one step to its history", async () => {
  await makeTopic("accounts", 3);
  const records = Array.from({ length: 30 }, (_, number) => ({ key: `account/${number % 10}`, value: `v${number}` }));
  await post("/topics/accounts/records", { records });
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/accounts?search=v17");
  await view.rows("Messages").first().click();
  await page.getByRole("button", { name: "History" }).click();
  await page.getByText("3 messages, oldest first").waitFor();
  expect((await view.rows("Messages").allInnerTexts()).map((row) => /v\d+/.exec(row)![0])).toEqual(["v7", "v17", "v27"]);
  expect(page.url()).toContain("key=account%2F7");
  await page.getByRole("button", { name: "All messages" }).click();
  await page.getByText("1 found").waitFor();
});

test("the live tail shows what comes, pauses, and goes on where it stopped", async () => {
  await makeTopic("tailed");
  const view = await openConsole();
  const { page } = view;
  await view.follow("#/topics/tailed?from=live");
  await page.getByText("Messages appear here as they come").waitFor();
  await post("/topics/tailed/records", { value: "first" });
  await view.rows("Messages").getByText("first").waitFor();
  await page.getByRole("button", { name: "Pause" }).click();
  await page.getByText("Paused, 1 message").waitFor();
  await post("/topics/tailed/records", { value: "second" });
  await page.waitForTimeout(300);
  expect(await view.rows("Messages").count()).toBe(1);
  await page.getByRole("button", { name: "Go on" }).click();
  await view.rows("Messages").getByText("second").waitFor();
  expect(await view.rows("Messages").first().innerText()).toContain("second");
});

test("a value of Avro is shown decoded and as the bytes that are stored, and is found by a field", async () => {
  const schemas = mkdtempSync(join(tmpdir(), "logmq-schemas-"));
  writeFileSync(join(schemas, "payment.avsc"), '{"type": "record", "name": "Payment", "fields": [{"name": "customer", "type": "string"}]}');
  const broker = await Broker.start(0, ["--schema-dir", schemas]);
  onTestFinished(async () => {
    await broker.remove();
    rmSync(schemas, { recursive: true });
  });
  await broker.call("POST", "/topics", { name: "payments", settings: { "value.encoding": "avro:payment.avsc" } });
  await broker.call("POST", "/topics/payments/records", { value: "\u0006Ann" });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/topics/payments");
  await view.rows("Messages").getByText('{"customer":"Ann"}').click();
  const message = view.page.getByRole("region", { name: "Offset 0" });
  await message.getByText("avro, Payment, payment.avsc").waitFor();
  await expect.poll(() => message.locator(".payload").innerText()).toBe('{\n  "customer": "Ann"\n}');
  expect(await view.complaints()).toEqual([]);
  await message.getByRole("radio", { name: "Stored bytes" }).check();
  await expect.poll(() => message.locator(".payload").innerText()).toContain("06 41 6e 6e");

  await broker.call("POST", "/topics/payments/records", { records: [{ value: "\u0006Bob" }, { value: "~cut off" }] });
  await view.goto("#/topics/payments?where=customer+!%3D+Ann");
  await view.page.getByText("1 found, 3 messages searched (1 could not be decoded)").waitFor();
  await view.rows("Messages").getByText("Bob").waitFor();
});

test("messages are found by a field of their JSON, in every partition, and the page says how many were looked at", async () => {
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/orders");
  await page.getByRole("searchbox").fill("items.count > 3");
  await page.getByRole("checkbox", { name: "field items.count" }).waitFor();
  await page.keyboard.press("Enter");
  await page.getByText(new RegExp(`^\\d+ found, ${ORDER_COUNT.toLocaleString("en-US")} messages searched$`)).waitFor();
  const found = await page.locator(".grid-messages .cell-value").allInnerTexts();
  expect(found.length).toBeGreaterThan(5);
  expect(page.url()).toContain("where=items.count+%3E+3");
  await page.getByRole("searchbox").fill("customer = customer-1003");
  await page.keyboard.press("Enter");
  await expect.poll(() => view.rows("Messages").first().innerText()).toContain("customer-1003");
  expect(await view.complaints()).toEqual([]);
  await page.getByRole("checkbox", { name: "field customer" }).uncheck();
  await page.keyboard.press("Enter");
  await page.getByText("No message contains this text.").waitFor();
});

test("what is shown is saved as JSON lines and as CSV", async () => {
  const view = await openConsole();
  const { page } = view;
  await view.goto("#/topics/orders?from=earliest&partition=1");
  await page.getByText("100 messages so far").waitFor();
  const saved = async (kind: string) => {
    await page.getByLabel("Save what is shown").click();
    const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: `100 messages as ${kind}` }).click()]);
    return { name: download.suggestedFilename(), lines: (await text(await download.createReadStream())).trimEnd().split("\n") };
  };
  const json = await saved("JSON lines");
  expect([json.name, json.lines.length]).toEqual(["orders.jsonl", 100]);
  expect(JSON.parse(json.lines[0]!)).toMatchObject({ partition: 1, offset: 0 });
  const csv = await saved("CSV");
  expect([csv.name, csv.lines.length]).toEqual(["orders.csv", 101]);
});
