import { expect, onTestFinished, test } from "vitest";
import { Broker } from "./support/broker";
import { openConsole, PHONE } from "./support/console";
import { seedQueue } from "./support/seed";

const QUEUE = "/groups/mailers/queues/emails";
const MARKUP = '<img src=x onerror="globalThis.hacked = 1">';

test("the jobs of a queue are shown as text, retried and cancelled, and its settings changed", async () => {
  const broker = await Broker.start();
  onTestFinished(() => broker.remove());
  await seedQueue(broker);
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${QUEUE}/take?worker=${encodeURIComponent(MARKUP)}&count=2`);
  await broker.call("POST", `${QUEUE}/reject`, { receipt: taken.jobs[0]!.receipt, reason: MARKUP });
  const view = await openConsole({ url: broker.url });
  const { page } = view;
  const click = (name: string) => page.getByRole("button", { name, exact: true }).click();

  await view.goto("#/groups");
  await page.getByRole("link", { name: "mailers on emails" }).click();
  await click("Next");
  await expect.poll(() => view.rows("Jobs").count()).toBe(14);
  await page.getByRole("link", { name: /^Dead/ }).click();
  await page.getByRole("heading", { name: MARKUP }).waitFor();
  await view.rows("Jobs").getByText(MARKUP).click();
  await page.getByRole("dialog").getByText(MARKUP).waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Retry job 0-12" }).click();
  await expect.poll(() => view.rows("Jobs").count()).toBe(7);
  expect(await view.complaints()).toEqual([]);
  for (const size of [PHONE, { width: 740, height: 860 }]) {
    await page.setViewportSize(size);
    await expect.poll(() => view.overhang()).toBeLessThanOrEqual(0);
  }
  await click("Cancel all…");
  await click("Cancel 7 jobs");
  await page.getByText("No job is dead.").waitFor();
  expect(await broker.call("GET", QUEUE)).toMatchObject({ ready: 115, delayed: 13, running: 5, dead: 0 });

  await click("Group settings");
  await page.getByRole("listitem").filter({ hasText: "share.delivery.count.limit" }).getByRole("button").click();
  await page.getByLabel("Value").fill("3");
  await page.keyboard.press("Enter");
  await page.getByText("set for this group").waitFor();
  expect(await page.evaluate(() => "hacked" in globalThis)).toBe(false);
});
