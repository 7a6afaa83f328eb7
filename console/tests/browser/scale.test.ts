import { execFileSync } from "node:child_process";
import { connect } from "node:net";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker, PYTHON } from "./support/broker";
import { openConsole } from "./support/console";

const TOPICS = `
import sqlite3, sys
database = sqlite3.connect(sys.argv[1])
names = [(f"team-{number % 40:02}.events.{number:05}",) for number in range(10_000)]
database.executemany("INSERT INTO topics (name, format, overrides, created_ms) VALUES (?, 'batch', '{}', 0)", names)
database.executemany("INSERT INTO logs (topic, partition) VALUES (?, 0)", names)
database.commit()
`;

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start();
  await broker.stop();
  // Straight into the database: ten thousand creations would each wait for the disk.
  execFileSync(PYTHON, ["-c", TOPICS, join(broker.directory, "data/meta.sqlite")]);
  await broker.start();
});

afterAll(() => broker.remove());

test("ten thousand topics are a list that scrolls, and are found by typing", async () => {
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/topics");
  await page.getByText("10,000 topics").waitFor();
  await view.rows("Topics").first().waitFor();
  expect(await view.rows("Topics").count()).toBeLessThan(60);
  await page.getByRole("grid").focus();
  await page.keyboard.press("End");
  await view.rows("Topics").getByText("team-39.events.09999").waitFor();
  expect(await view.rows("Topics").count()).toBeLessThan(60);
  expect(await page.getByRole("grid").getAttribute("aria-rowcount")).toBe("10001");
  await page.getByRole("button", { name: "Name" }).click();
  await page.keyboard.press("/");
  await page.keyboard.type("events.00777");
  await expect.poll(() => view.rows("Topics").count()).toBe(1);
  await view.rows("Topics").first().click();
  await page.getByRole("heading", { name: "team-17.events.00777" }).waitFor();
});

test("a hundred thousand subjects are a list that asks only about the rows in sight", async () => {
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  // Registering them would take minutes.
  await page.route("**/subjects", (route) => route.fulfill({ json: Array.from({ length: 100_000 }, (_, index) => `events.${index}-value`) }));
  let asked = 0;
  await page.route("**/versions/latest", (route) => route.fulfill({ json: { version: 3, id: (asked += 1) } }));
  await view.goto("#/schemas");
  await page.getByText("100,000 subjects").waitFor();
  await page.getByRole("grid").focus();
  await page.keyboard.press("End");
  await view.rows("Subjects").filter({ hasText: "events.99999-value" }).getByText("version 3").waitFor();
  expect(asked).toBeLessThan(200);
  await page.getByRole("searchbox").fill("EVENTS.7777");
  await expect.poll(() => view.rows("Subjects").count()).toBe(11);
});

test("a search goes on through pages in which the broker finds nothing", async () => {
  await broker.call("POST", "/topics/team-01.events.00001/records", { records: Array.from({ length: 5000 }, (_, index) => ({ value: `job ${index}.` })) });
  await broker.call("PUT", "/groups/workers/queues/team-01.events.00001");
  const view = await openConsole({ url: broker.url });
  await view.goto("#/queues/workers/team-01.events.00001?search=job+4999.");
  await view.page.getByText("1 found", { exact: true }).waitFor();
  await view.rows("Jobs").getByText("0-4999", { exact: true }).waitFor();
});

test("a tail of ten thousand messages per second is sampled, says so, and stays small", async () => {
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.follow("#/topics/team-00.events.00000?from=live");
  const lines = Array.from({ length: 1000 }, (_, index) => `PRODUCE team-00.events.00000 {"index":${index},"filler":"${"x".repeat(60)}"}\n`).join("");
  const socket = connect(broker.port, "127.0.0.1").resume();
  const sending = setInterval(() => socket.write(lines), 100);
  try {
    await page.getByText(/showing [\d.,k]+ of [\d.,]+k? messages per second/).waitFor();
    await expect.poll(() => page.locator(".feed-words").innerText()).toMatch(/of (\d,\d{3}|[\d.]+k) /);
    const shown = Number(/showing (\d+) of/.exec(await page.locator(".feed-words").innerText())![1]);
    expect(shown).toBeLessThanOrEqual(220);
    expect(await view.rows("Messages").count()).toBeLessThan(60);
    await page.getByRole("button", { name: "Pause" }).click();
    await page.getByText(/^Paused/).waitFor();
  } finally {
    clearInterval(sending);
    socket.destroy();
  }
});

test("when the broker goes away the console says so, keeps what it shows, and comes back by itself", async () => {
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  const topic = "team-01.events.00001";
  await broker.call("POST", `/topics/${topic}/records`, { value: "before" });
  await view.follow(`#/topics/${topic}?from=live`);
  await broker.call("POST", `/topics/${topic}/records`, { value: "seen" });
  await view.rows("Messages").getByText("seen").waitFor();

  await broker.stop();
  await page.getByText(/The broker has not responded since \d\d:\d\d:\d\d/).waitFor();
  await page.getByText("No answer").waitFor();
  await view.rows("Messages").getByText("seen").waitFor();
  expect(await view.complaints()).toEqual([]);
  await page.getByRole("button", { name: "Produce" }).click();
  await page.getByLabel("Value", { exact: true }).fill("lost");
  await page.keyboard.press("Control+Enter");
  await page.getByRole("dialog").getByText("The broker is not responding.").waitFor();
  await page.keyboard.press("Escape");

  await broker.start();
  await expect.poll(() => page.getByText(/has not responded since/).count()).toBe(0);
  await page.locator(".live").waitFor();
  await expect
    .poll(async () => {
      await broker.call("POST", `/topics/${topic}/records`, { value: "after" });
      return view.rows("Messages").getByText("after").count();
    })
    .toBeGreaterThan(0);
});
