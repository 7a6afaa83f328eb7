import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker } from "./support/broker";
import { type Console, openConsole, PHONE } from "./support/console";

const PASSWORD = "correct horse battery";
const HEADERS = { Authorization: `Basic ${Buffer.from(`alice:${PASSWORD}`).toString("base64")}`, "Content-Type": "application/json" };

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start(0, ["--authentication", "required", "--login-lifetime-ms", "1h"], { alice: PASSWORD });
  await call("POST", "/topics", { name: "orders" });
});

afterAll(() => broker.remove());

async function call(method: string, path: string, body?: unknown): Promise<void> {
  const response = await fetch(broker.url + path, { method, headers: HEADERS, ...(body ? { body: JSON.stringify(body) } : {}) });
  expect(response.ok, `${method} ${path}: ${response.status}`).toBe(true);
}

async function logIn({ page }: Console, password = PASSWORD, user: string | null = "alice"): Promise<void> {
  if (user !== null) await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("button", { name: "Log in" }).click();
}

test("a wrong password is told, the right one leads to where one wanted to go, and a logout out again", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/topics/orders/settings");
  await view.page.getByRole("heading", { name: "Log in to LogMQ" }).waitFor();
  expect(await view.page.locator("main").count()).toBe(0);
  await logIn(view, "not the password");
  await view.page.getByText("The user or the password is wrong.").first().waitFor();
  expect(await view.page.getByLabel("Password").inputValue()).toBe("");
  await logIn(view);
  await view.page.getByText("retention.ms").first().waitFor();
  const [cookie] = await view.page.context().cookies();
  expect([cookie!.httpOnly, cookie!.sameSite, cookie!.value.includes("alice")]).toEqual([true, "Strict", false]);
  await view.page.reload();
  await view.page.getByText("retention.ms").first().waitFor();
  await view.page.getByRole("button", { name: "Log out alice" }).click();
  await view.page.getByRole("heading", { name: "Log in to LogMQ" }).waitFor();
  expect(await view.page.context().cookies()).toEqual([]);
});

test("when a session is over, the login comes up, and what was being written is still there", async () => {
  const view = await openConsole({ url: broker.url });
  await view.goto("#/topics");
  await logIn(view);
  await view.page.getByRole("button", { name: "Create topic" }).first().click();
  await view.page.getByLabel("Name").fill("half-written");
  await view.page.context().clearCookies();
  await view.page.getByText("Your session has expired").waitFor();
  await view.page.keyboard.press("Escape");
  expect(await view.page.getByLabel("User", { exact: true }).inputValue()).toBe("alice");
  await logIn(view, PASSWORD, null);
  await expect.poll(() => view.page.locator("dialog.login").count()).toBe(0);
  expect(await view.page.getByLabel("Name").inputValue()).toBe("half-written");
  await view.page.getByRole("button", { name: "Create", exact: true }).click();
  await view.page.getByText("Topic half-written created").waitFor();
});

test("everyone can log in: by the keyboard, on a phone, in light and in dark", async () => {
  for (const scheme of ["light", "dark"] as const) {
    const view = await openConsole({ url: broker.url, size: PHONE, scheme });
    await view.goto("#/");
    expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
    await view.page.keyboard.type("alice");
    await view.page.keyboard.press("Tab");
    await view.page.keyboard.type("wrong password");
    await view.page.keyboard.press("Enter");
    await view.page.getByRole("alert").filter({ hasText: "wrong" }).waitFor({ state: "attached" });
    expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
    await view.page.keyboard.type(PASSWORD);
    await view.page.keyboard.press("Enter");
    await view.page.getByRole("button", { name: "Log out alice" }).waitFor();
    expect([await view.overhang(), await view.complaints()]).toEqual([0, []]);
  }
});

test("who may see nothing of the broker is told so, and is not told that it is gone", async () => {
  await call("POST", "/users", { user: "bob", password: PASSWORD });
  const view = await openConsole({ url: broker.url });
  await view.goto("#/");
  await logIn(view, PASSWORD, "bob");
  await view.page.getByText(/may not describe cluster/).waitFor();
  await view.page.getByText("Connected").waitFor();
  expect(await view.page.getByText("not respond").count()).toBe(0);
  await view.goto("#/groups");
  await view.page.getByText("No consumer groups that you may see").waitFor();
  await view.goto("#/settings");
  await view.page.getByText(/may not describe_configs cluster/).waitFor();
  expect(await view.page.getByText("all by default").count()).toBe(0);
  await call("POST", "/topics", { name: "readable" });
  const rule = { permission: "allow", principal: "User:bob", operation: "read", resource_type: "topic", resource_name: "readable" };
  await call("POST", "/acls", { rules: [rule] });
  await view.goto("#/topics/readable/settings");
  await view.page.getByText("You do not have permission to view this topic").waitFor();
  expect(await view.page.getByRole("button", { name: "Produce" }).count()).toBe(0);
  await view.page.getByLabel("More actions").click();
  expect(await view.page.locator(".menu-items").innerText()).toBe("Copy…");
});

test("Run now and Run again are offered only to a user who may write to the queue's topic", async () => {
  const topic = "tasks.queue.default";
  const queue = `/groups/tasks/queues/${topic}`;
  await call("PUT", `/topics/${topic}/schedules/task:sweep`, { every_ms: 365 * 86_400_000, value: { task: "sweep" } });
  await call("POST", `/topics/${topic}/schedules/task:sweep/run`);
  const taken = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${queue}/take`, undefined, HEADERS);
  await call("POST", `${queue}/reject`, { receipt: taken.jobs[0]!.receipt, reason: "no broom" });
  await call("POST", "/users", { user: "carol", password: PASSWORD });
  const allow = (operation: string, resource_type: string, resource_name: string) =>
    call("POST", "/acls", { rules: [{ permission: "allow", principal: "User:carol", operation, resource_type, resource_name }] });
  await allow("read", "group", "tasks");
  await allow("read", "topic", topic);
  const view = await openConsole({ url: broker.url });
  await view.goto("#/");
  await logIn(view, PASSWORD, "carol");
  await view.page.getByRole("button", { name: "Log out carol" }).waitFor();

  const places = [["#/tasks?task=sweep", "Run now…"], [`#/tasks/jobs?job=${topic}/0-0`, "Run again…"]] as const;
  for (const [hash, name] of places) {
    const rights = view.page.waitForResponse(`**/topics/${topic}`);
    await view.goto(hash);
    await (await rights).finished();
    await view.page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve))));
    expect(await view.page.getByRole("button", { name }).count()).toBe(0);
  }

  await allow("write", "topic", topic);
  for (const [hash, name] of places) {
    await view.goto(hash);
    await view.page.getByRole("button", { name }).waitFor();
  }
});
