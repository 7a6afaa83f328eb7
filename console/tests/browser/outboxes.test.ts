import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker } from "./support/broker";
import { openConsole, PHONE } from "./support/console";

const ROW = { id: "019b76da-a800-7c3e-9d41-5f3a9c01d2e7", topic: "shop.queue.default", task: "shop.import_file", reason: "the message is too large" };

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start();
  await broker.call("POST", "/topics", { name: ROW.topic });
});

afterAll(() => broker.remove());

const report = (body: object) => broker.call<{ cancel: unknown[] }>("PUT", "/groups/shop/outboxes/default", body);
const reportRow = () => report({ refused: 1, refused_rows: [ROW] });

test("the overview leads to a refused row, which a relay is then told to delete", async () => {
  await reportRow();
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  await view.goto("#/");
  await page.getByRole("link", { name: /1 refused row.*too large/ }).click();
  await page.getByText(ROW.id).waitFor();
  expect(await view.complaints()).toEqual([]);
  await page.setViewportSize(PHONE);
  await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);

  await page.getByRole("button", { name: "Cancel…" }).click();
  await reportRow();
  await page.getByRole("button", { name: "Cancel 1 row" }).click();
  await expect.poll(async () => (await reportRow()).cancel).toEqual([ROW]);
  await report({ cancelled: [ROW.id] });
  await page.getByText("Cancelled 1 row").waitFor();
});
