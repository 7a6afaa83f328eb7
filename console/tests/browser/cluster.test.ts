import { expect, test } from "vitest";
import { Broker } from "./support/broker";
import { pretendCluster } from "./support/cluster";
import { DESKTOP, openConsole, PHONE } from "./support/console";
import { ETCD, startEtcd } from "./support/etcd";

test("a broker on local files has no cluster, and its page says so", async () => {
  const view = await openConsole();
  await view.goto("#/topics");
  expect(await view.page.getByRole("navigation", { name: "Sections" }).innerText()).not.toContain("Cluster");
  await view.goto("#/cluster");
  await view.page.getByText(/local files/).waitFor();
  expect(await view.complaints()).toEqual([]);
});

test("brokers, lanes by their leaders and latencies, at a desk and on a phone, in light and in dark", async () => {
  const view = await openConsole();
  await pretendCluster(view);
  for (const size of [DESKTOP, PHONE]) {
    await view.page.setViewportSize(size);
    await view.goto("#/cluster");
    await view.page.getByRole("navigation", { name: "Sections" }).getByText("Cluster").waitFor();
    await expect.poll(() => view.page.locator(".lanes li").count()).toBe(64);
    expect(await view.page.locator("main").innerText()).toMatch(/broker3:8080.*Lanes by leader.*Commit.*Backlog.*Collected/s);
    await view.page.getByText(/^lane 0, led by broker1:8080, term 3/).waitFor({ state: "attached" });
    await view.page.getByText(/last minute$/).first().waitFor(); // two answers are compared
    expect(await view.overhang()).toBe(0);
    expect(await view.complaints()).toEqual([]);
    await view.page.emulateMedia({ colorScheme: "dark" });
    expect(await view.complaints("color-contrast")).toEqual([]);
    await view.page.emulateMedia({ colorScheme: "light" });
  }
});

test("lanes whose leader has died are told", async () => {
  const view = await openConsole();
  await pretendCluster(view, true);
  await view.goto("#/cluster");
  await view.page.getByText(/^No leader for \d+ lanes/).waitFor();
  await view.page.getByText(/^lane \d+, led by nobody/).first().waitFor({ state: "attached" });
  await view.page.getByText(/broker3:8080 died, which led 21 lanes/).waitFor();
  expect(await view.complaints()).toEqual([]);
});

test.skipIf(!ETCD)("a real cluster is shown, and its overview has no disk", async () => {
  const etcd = await startEtcd();
  let broker: Broker | null = null;
  try {
    broker = await Broker.start(0, etcd.flags);
    await broker.call("POST", "/topics/orders/records", { records: [{ value: "x" }] });
    const view = await openConsole({ url: broker.url });
    await view.goto("#/");
    await view.page.getByText("Commit (object and transaction)").waitFor();
    expect(await view.page.locator("main").innerText()).not.toMatch(/\bfree\b/);
    await view.page.getByRole("link", { name: "leads 64 lanes" }).click();
    await expect.poll(() => view.page.locator(".lanes .lane-tone-1").count()).toBe(64);
    await view.page.getByText("leads 64 lanes").waitFor();
    expect(await view.complaints()).toEqual([]);
  } finally {
    await broker?.remove();
    await etcd.remove();
  }
});
