import { afterAll, beforeAll, expect, test } from "vitest";
import { Broker } from "./support/broker";
import { type Console, openConsole } from "./support/console";

const PASSWORD = "correct horse battery";
const basic = (user: string, password: string) => ({ Authorization: `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}` });
const HEADERS = basic("alice", PASSWORD);

let broker: Broker;

beforeAll(async () => {
  broker = await Broker.start(0, ["--authentication", "required"], { alice: PASSWORD });
});

afterAll(() => broker.remove());

async function openAs(user: string, hash: string): Promise<Console> {
  const view = await openConsole({ url: broker.url });
  await view.goto(hash);
  await view.page.getByLabel("User", { exact: true }).fill(user);
  await view.page.getByLabel("Password").fill(PASSWORD);
  await view.page.getByRole("button", { name: "Log in" }).click();
  await view.page.getByRole("button", { name: `Log out ${user}` }).waitFor();
  return view;
}

/** What the broker answers somebody by name and password. */
async function statusFor(user: string, path: string, password = PASSWORD): Promise<number> {
  return (await fetch(broker.url + path, { headers: basic(user, password) })).status;
}

test("a user is added, gets another password, and is deleted", async () => {
  const view = await openAs("alice", "#/access");
  const { page } = view;
  const dialog = page.getByRole("dialog");
  await view.rows("Users").getByText("superuser").waitFor();
  await page.getByRole("button", { name: "Add user" }).click();
  await dialog.getByLabel("Name").fill("bob");
  await dialog.getByLabel("Password").fill("short");
  await page.keyboard.press("Enter");
  await dialog.getByText("A password needs at least 8 characters").waitFor();
  expect(await view.complaints()).toEqual([]);
  await dialog.getByLabel("Password").fill(PASSWORD);
  await page.keyboard.press("Enter");
  await page.getByText("User bob added").waitFor();
  expect(await statusFor("bob", "/users")).toBe(403);

  await view.rows("Users").getByText("bob").click();
  await dialog.getByLabel("New password").fill("another horse");
  await page.keyboard.press("Enter");
  await page.getByText("Password of bob changed").waitFor();
  expect([await statusFor("bob", "/whoami"), await statusFor("bob", "/whoami", "another horse")]).toEqual([401, 200]);
  await view.rows("Users").getByText("bob").click();
  await dialog.getByRole("button", { name: "Delete user" }).click();
  await dialog.getByLabel("Type bob to confirm").fill("bob");
  await page.keyboard.press("Enter");
  await page.getByText("User bob deleted").waitFor();
  await expect.poll(() => view.rows("Users").count()).toBe(1);
});

test("a rule is added, changed and removed, and counts at once", async () => {
  await broker.call("POST", "/users", { user: "carol", password: PASSWORD }, HEADERS);
  const view = await openAs("alice", "#/access/rules");
  const { page } = view;
  const dialog = page.getByRole("dialog");
  await page.getByText("No rules yet").waitFor();
  await page.getByRole("button", { name: "Add rule" }).click();
  await dialog.getByLabel("User").fill("carol");
  await dialog.getByLabel("With a").selectOption("cluster");
  await dialog.getByText("carol may describe the cluster").waitFor();
  expect(await view.complaints()).toEqual([]);
  await dialog.getByRole("button", { name: "Add" }).click();
  await view.rows("Rules").first().waitFor();
  expect(await statusFor("carol", "/users")).toBe(200);
  await view.rows("Rules").first().click();
  await dialog.getByRole("radio", { name: "Deny" }).check();
  await dialog.getByRole("button", { name: "Change" }).click();
  await view.rows("Rules").getByText("not describe").waitFor();
  await expect.poll(() => view.rows("Rules").count()).toBe(1);
  expect(await statusFor("carol", "/users")).toBe(403);
  await view.rows("Rules").first().click();
  await dialog.getByRole("button", { name: "Remove" }).click();
  await page.getByRole("dialog", { name: "Remove the rule?" }).getByText("carol may not describe the cluster").waitFor();
  await dialog.getByRole("button", { name: "Remove" }).click();
  await page.getByText("No rules yet").waitFor();
});

test("a rule for a subject lets a user see its schema, and only that one", async () => {
  await broker.call("POST", "/users", { user: "dave", password: PASSWORD }, HEADERS);
  for (const subject of ["public", "secret"]) await broker.call("POST", `/subjects/${subject}/versions`, { schema: '"boolean"' }, HEADERS);
  const { page } = await openAs("alice", "#/access/rules");
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Add rule" }).click();
  await dialog.getByLabel("User").fill("dave");
  await dialog.getByLabel("With a").selectOption("subject");
  await dialog.getByLabel("Name").fill("public");
  await dialog.getByText("dave may read the subject public").waitFor();
  await dialog.getByRole("button", { name: "Add" }).click();
  await page.getByText("Rule added").waitFor();

  const dave = await openAs("dave", "#/schemas");
  await dave.page.getByText("1 subject", { exact: true }).waitFor();
  await dave.rows("Subjects").getByText("public").click();
  await dave.page.getByText('"boolean"').waitFor();
  await dave.goto("#/schemas/secret");
  await dave.page.getByRole("alert").getByText("may not describe subject:secret").waitFor();
});

test("a quota is added and removed", async () => {
  const view = await openAs("alice", "#/access/quotas");
  const { page } = view;
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Add quota" }).click();
  await dialog.getByLabel("User").fill("bob");
  await dialog.getByLabel("Produce rate per second").fill("much");
  expect(await dialog.getByRole("button", { name: "Add" }).isDisabled()).toBe(true);
  await dialog.getByLabel("Produce rate per second").fill("10MiB");
  await page.keyboard.press("Enter");
  await view.rows("Quotas").getByText("10 MiB/s").waitFor();
  await view.rows("Quotas").first().click();
  await dialog.getByLabel("Produce rate per second").fill("");
  await page.keyboard.press("Enter");
  await expect.poll(() => view.rows("Quotas").count()).toBe(1);
});

test("who may see users but not change them is offered no change, and who may see nothing no such screen", async () => {
  for (const user of ["viewer", "nobody"]) await broker.call("POST", "/users", { user, password: PASSWORD }, HEADERS);
  const rule = { permission: "allow", principal: "User:viewer", operation: "describe", resource_type: "cluster", resource_name: "kafka-cluster" };
  await broker.call("POST", "/acls", { rules: [rule] }, HEADERS);
  const viewer = await openAs("viewer", "#/access/rules");
  await viewer.rows("Rules").first().click();
  expect(await viewer.page.getByRole("dialog").count()).toBe(0);
  expect(await viewer.page.getByRole("button", { name: "Add rule" }).count()).toBe(0);
  expect(await viewer.page.getByRole("link", { name: "Quotas" }).count()).toBe(0);
  const nobody = await openAs("nobody", "#/access");
  await nobody.page.getByText("You do not have permission to view users, rules or quotas.").waitFor();
  expect(await nobody.page.getByRole("link", { name: "Access" }).count()).toBe(0);
  await nobody.page.getByRole("button", { name: "Account of nobody" }).click();
  await nobody.page.getByLabel("New password").fill("another horse");
  await nobody.page.keyboard.press("Enter");
  await nobody.page.getByText("Password of nobody changed").waitFor();
});
