import { expect, inject, test } from "vitest";
import { Broker } from "./support/broker";
import { DESKTOP, openConsole, PHONE } from "./support/console";

const SCREENS: [string, string, RegExp][] = [
  ["overview", "#/", /attention.*Appended.*fdatasync.*Connections.*Disk/s],
  ["topics", "#/topics", /orders.*payments/s],
  ["messages", "#/topics/orders", /customer-10/],
  ["message of a plain topic", "#/topics/greetings", /hello number 799/],
  ["partitions", "#/topics/orders/partitions", /First offset.*Segments/s],
  ["groups of a topic", "#/topics/payments/groups", /billing.*Empty/s],
  ["settings of a topic", "#/topics/orders/settings", /retention\.ms.*30d.*set for this topic/s],
  ["queues", "#/queues", /No queues yet.*take/s],
  ["tasks", "#/tasks", /No tasks yet/],
  ["schemas", "#/schemas", /No schemas yet.*schema\.registry\.url=http/s],
  ["groups", "#/groups", /billing.*Empty/s],
  ["group", "#/groups/billing", /payments.*nobody/s],
  ["users", "#/access", /Authentication is disabled.*No users yet/s],
  ["quotas", "#/access/quotas", /everybody else/],
  ["settings", "#/settings", /fdatasync|segment_size_bytes.*1GiB/s],
  ["topic that is not there", "#/topics/nothing", /There is no such topic/],
  ["group that is not there", "#/groups/nothing", /There is no such group/],
  ["place that is not there", "#/nowhere", /Page not found/],
];

test.each(SCREENS)("%s: the screen shows what the broker has, and everyone can use it, in light and in dark", async (_, hash, words) => {
  const view = await openConsole();
  await view.goto(hash);
  await expect.poll(() => view.page.locator("main").innerText()).toMatch(words);
  expect(await view.complaints()).toEqual([]);
  await view.page.emulateMedia({ colorScheme: "dark" });
  expect(await view.complaints("color-contrast")).toEqual([]);
});

test("no screen is wider than a phone, and all of it can be used there", async () => {
  const view = await openConsole({ size: PHONE });
  for (const [name, hash] of SCREENS) {
    await view.goto(hash);
    await view.page.locator(".grid-row, .setting, .panel, .empty").nth(1).or(view.page.locator(".empty")).waitFor({ state: "attached" });
    expect(await view.overhang(), name).toBe(0);
  }
  await view.goto("#/topics/orders");
  await view.rows("Messages").nth(2).click();
  const sheet = view.page.getByRole("dialog");
  await sheet.getByText('"order"').waitFor();
  expect(await view.overhang()).toBe(0);
  expect(await view.complaints()).toEqual([]);
});

test("the console is three small files", async () => {
  const view = await openConsole({ anew: true });
  const client = await view.page.context().newCDPSession(view.page);
  await client.send("Network.enable");
  const files = new Set<string>(); // without the API's answers, which grow with every new setting
  let transferred = 0;
  client.on("Network.responseReceived", (event) => event.type !== "Fetch" && files.add(event.requestId));
  client.on("Network.loadingFinished", (event) => (transferred += files.has(event.requestId) ? event.encodedDataLength : 0));
  await view.goto("#/settings");
  await view.page.getByText("segment_size_bytes").first().waitFor();
  const loaded = await view.page.evaluate(() => performance.getEntriesByType("resource").map((entry) => entry.name));
  expect(loaded.filter((name) => /\.(js|css)$/.test(name))).toHaveLength(2); // beside the page itself
  expect(transferred).toBeGreaterThan(10_000);
  expect(transferred).toBeLessThan(90_000);
});

test("the overview counts what is appended, and says how long syncs take", async () => {
  const view = await openConsole();
  await view.goto("#/");
  const produce = setInterval(() => {
    void fetch(`${inject("url")}/topics/emails.outgoing/records`, { method: "POST", headers: { "Content-Type": "text/plain" }, body: "mail" });
  }, 20);
  const figure = (panel: string) => view.page.locator("section.panel", { hasText: panel }).locator(".figure");
  await expect.poll(async () => Number.parseFloat(await figure("Appended").innerText())).toBeGreaterThan(1);
  await expect.poll(() => figure("fdatasync").innerText()).toMatch(/^[\d.]+ (µs|ms) p99/);
  clearInterval(produce);
  const chart = view.page.getByRole("img", { name: /^messages\/s: / });
  await view.page.getByRole("button", { name: "Show charts now" }).click();
  await chart.focus();
  await view.page.keyboard.press("ArrowLeft");
  await view.page.getByRole("figure", { name: "Messages appended per second" }).locator("figcaption b").waitFor();
});

test("the overview's charts take no room until the page has measured for long enough", async () => {
  const view = await openConsole();
  let step_ms = 0;
  let ahead_ms = 0;
  await view.page.route("**/broker/statistics", async (route) => {
    const look = await (await route.fetch()).json();
    ahead_ms += step_ms;
    await route.fulfill({ json: { ...look, time_ms: look.time_ms + ahead_ms } });
  });
  await view.goto("#/");
  await view.page.getByText("Charts appear once").waitFor();
  expect(await view.page.getByRole("figure").count()).toBe(0);

  step_ms = 6000;
  await expect.poll(() => view.page.getByRole("figure").count()).toBe(4);
  expect(await view.page.getByText("Charts appear once").count()).toBe(0);
});

test("colours follow the system until somebody chooses, and the choice lasts", async () => {
  const view = await openConsole({ scheme: "dark" });
  const ground = () => view.page.evaluate(() => getComputedStyle(document.documentElement).backgroundColor);
  await view.goto("#/");
  const dark = await ground();
  await view.page.getByRole("radio", { name: "Light" }).check();
  expect(await ground()).not.toBe(dark);
  await view.page.reload();
  await view.page.locator("h1").waitFor();
  expect(await ground()).not.toBe(dark);
  await view.page.getByRole("radio", { name: "System" }).check();
  expect(await ground()).toBe(dark);
});

test("an empty broker says what to do next, with commands for its own address", async () => {
  const broker = await Broker.start();
  try {
    const view = await openConsole({ url: broker.url });
    for (const size of [DESKTOP, PHONE]) {
      await view.page.setViewportSize(size);
      await view.goto("#/");
      await view.page.getByText("Send the first message").waitFor();
      await view.page.getByText(`printf 'PRODUCE hello hello\\nQUIT\\n' | nc 127.0.0.1 ${broker.port}`).waitFor();
      expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
      await view.goto("#/topics");
      await view.page.getByRole("radio", { name: "curl" }).check();
      await view.page.getByText(`curl ${broker.url}/topics/hello/records`).waitFor();
      expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
      await view.goto("#/groups");
      await view.page.getByText("No consumer groups yet").waitFor();
      expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
    }
  } finally {
    await broker.remove();
  }
});

test("settings are found by any of their words", async () => {
  const view = await openConsole();
  await view.goto("#/settings");
  await view.page.getByRole("searchbox").fill("power");
  await view.page.getByText("No setting matches.").waitFor();
  await view.page.getByRole("searchbox").fill("LOGMQ_SYNC");
  await expect.poll(() => view.page.locator(".setting").count()).toBe(1);
  await view.page.getByRole("searchbox").fill("");
  await view.page.getByRole("radio", { name: "Changed" }).check();
  await view.page.getByRole("heading", { name: "port", exact: true }).waitFor();
});
