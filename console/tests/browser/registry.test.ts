import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker } from "./support/broker";
import { openConsole, PHONE } from "./support/console";
import { register, seedRegistry } from "./support/seed";

const NAME = 'a/b 100%25 é?#<img src=x onerror="globalThis.hacked=1">';

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start();
  await broker.call("POST", "/topics", { name: "orders" });
  await seedRegistry(broker);
});

afterAll(() => broker.remove());

test("a topic leads to its subject, whose versions are compared and whose references are followed", async () => {
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/topics/orders/schemas");
  await page.getByRole("link", { name: "orders-value" }).click();
  await page.getByRole("link", { name: "topic orders" }).waitFor();
  await page.getByText("BACKWARD_TRANSITIVE differs from the default").waitFor();
  await page.getByRole("radio", { name: "Changes" }).click();
  await page.getByLabel("Compared with").selectOption("1");
  await page.getByText("From version 1 to 3").waitFor();
  expect((await page.locator("ins").allTextContents()).join("")).toMatch(/"currency".*"shipping"/);
  expect((await page.locator("del").allTextContents()).join("")).toMatch(/"fax"/);
  expect(await view.complaints()).toEqual([]);
  await page.emulateMedia({ colorScheme: "dark" });
  expect(await view.complaints("color-contrast")).toEqual([]);
  await page.setViewportSize(PHONE);
  await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);
  await page.getByRole("link", { name: "shop.Address, version 1" }).click();
  await page.getByText("BACKWARD same as the default").waitFor();
  await page.getByRole("link", { name: "orders-value, version 3" }).waitFor();
});

test("a subject with any name is found and opened, and stays text", async () => {
  await register(broker, NAME, { type: "record", name: "Odd", doc: NAME, fields: [] });
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/schemas");
  await page.getByRole("searchbox").fill("100%");
  await page.getByText("1 found").waitFor();
  await view.rows("Subjects").getByText("version 1").click();
  await page.getByText('"Odd"').waitFor();
  expect(await page.locator("h1").textContent()).toBe(NAME);
  expect(await page.locator("main img").count()).toBe(0);
  await view.goto("#/schemas/orders-value/9");
  await page.getByText("There is no version 9.").waitFor();
  await view.goto("#/schemas/nothing");
  await page.getByText("There is no such subject.").waitFor();
});

test("the overview asks the registry nothing", async () => {
  const view = await openConsole({ url: broker.url });
  const asked: string[] = [];
  view.page.on("request", (request) => asked.push(new URL(request.url()).pathname));
  await view.goto("#/");
  await view.page.getByText("No queue, group or schedule needs attention.").waitFor();
  expect(asked.filter((path) => /^\/(subjects|schemas|config|mode)/.test(path))).toEqual([]);
});
