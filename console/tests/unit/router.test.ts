import { expect, test, vi } from "vitest";

const location = { hash: "" };
let navigated = () => {};
vi.stubGlobal("location", location);
vi.stubGlobal("addEventListener", (_: string, listener: () => void) => (navigated = listener));
vi.stubGlobal("history", { state: null, replaceState: (_: unknown, __: string, hash: string) => (location.hash = hash) });
const { link, parseRoute, remember, route } = await import("../../src/router");

test("an address names a screen, whatever is in the names", () => {
  const route = parseRoute("#/topics/a%2Fb/partitions?partition=2");
  expect(route.path).toEqual(["topics", "a/b", "partitions"]);
  expect(route.query.get("partition")).toBe("2");
  expect(parseRoute(link("groups", "<img> 100% ?&#")).path).toEqual(["groups", "<img> 100% ?&#"]);
});

test("an older link to a queue leads to the same screen", () => {
  expect(parseRoute("#/groups/mailers/queues/emails/dead").path).toEqual(["queues", "mailers", "emails", "failed"]);
  expect(parseRoute("#/groups/mailers/settings").path).toEqual(["groups", "mailers", "settings"]);
});

test("an address typed by hand never throws", () => {
  expect(parseRoute("#/groups/100%").path).toEqual(["groups", "100%"]);
  expect(parseRoute("").path).toEqual([]);
});

test("what a screen shows is put into its address, but not into that of the screen that comes next", () => {
  location.hash = "#/topics/orders";
  navigated();
  remember({ from: "earliest", search: "" });
  expect(location.hash).toBe("#/topics/orders?from=earliest");
  remember({ from: "", search: "" });
  expect(location.hash).toBe("#/topics/orders");
  location.hash = "#/groups"; // the browser tells of it later
  remember({ from: "earliest", search: "" });
  expect(location.hash).toBe("#/groups");
  navigated();
  expect(route.value.path).toEqual(["groups"]);
});
