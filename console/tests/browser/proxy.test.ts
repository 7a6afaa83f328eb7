/** The recipes of docs/running/security.md, with the real nginx. */

import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { Broker, PYTHON, REPOSITORY } from "./support/broker";
import { type Console, openConsole } from "./support/console";

const PASSWORD = "correct horse battery";
const ROOT = { Authorization: `Basic ${Buffer.from(`root:${PASSWORD}`).toString("base64")}` };
const QUEUE = "/groups/tasks/queues/tasks.queue.default";
const PAGE = readFileSync(join(REPOSITORY, "docs/running/security.md"), "utf8");

const SCREENS = [
  ...["", "topics", "groups", "groups/tasks", "groups/tasks/settings", "queues", "schedules", "schemas", "schemas/files-value", "settings", "cluster"],
  ...["", "/partitions", "/groups", "/schedules", "/schemas", "/settings"].map((tab) => `topics/files${tab}`),
  ...["", "/jobs", "/failures", "/workers"].map((tab) => `tasks${tab}`),
  ...["", "/rules", "/quotas"].map((tab) => `access${tab}`),
  "queues/tasks/tasks.queue.default/failed",
].map((path) => `#/${path}`);

const recipe = (heading: string, language: string) => PAGE.split(`# ${heading}\n`)[1]!.split("```" + language)[1]!.split("```")[0]!;

let broker: Broker;
let nginx: ChildProcess;
let url: string;

beforeAll(async () => {
  broker = await Broker.start(0, ["--authentication", "required"], { root: PASSWORD });
  const env = { PATH: `${dirname(PYTHON)}:${process.env["PATH"]}:/usr/sbin`, LOGMQ_SERVER: String(broker.port), LOGMQ_USER: "root", LOGMQ_PASSWORD: PASSWORD };
  const commands = recipe("Add a login that can only look", "sh").replace("add oncall", "add oncall --password-file -");
  execFileSync("sh", ["-ec", commands], { env, input: PASSWORD, stdio: "pipe" });

  await broker.call("POST", "/topics/tasks.queue.default/records", { value: { task: "shop.charge", args: [7] } }, ROOT);
  const { jobs } = await broker.call<{ jobs: { receipt: string }[] }>("POST", `${QUEUE}/take`, {}, ROOT);
  await broker.call("POST", `${QUEUE}/reject`, { receipts: [jobs[0]!.receipt], reason: "the card has expired" }, ROOT);
  await broker.call("PUT", "/groups/a%2Fb/queues/tasks.queue.default", undefined, ROOT);

  const port = await freePort();
  const location = recipe("Behind a proxy", "nginx").replace("8080", String(broker.port));
  const directories = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`).join(" ");
  const http = `access_log off; ${directories} server { listen 127.0.0.1:${port}; ${location} location / { return 404; } }`;
  writeFileSync(join(broker.directory, "nginx.conf"), `daemon off; master_process off; pid nginx.pid; events {} http { ${http} }`);
  nginx = spawn("nginx", ["-p", broker.directory, "-c", "nginx.conf", "-e", "stderr"], { env, stdio: "inherit" });
  url = `http://127.0.0.1:${port}/logmq`;
  await vi.waitFor(() => fetch(`${url}/healthz`), 20_000);
});

afterAll(async () => {
  nginx?.kill("SIGTERM");
  await broker.remove();
});

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

/** Any request that leaves the path fails the test. */
async function loggedIn(user: string): Promise<Console> {
  const view = await openConsole({ url, anew: true });
  await view.page.goto(url); // without the last slash
  await view.page.getByLabel("User", { exact: true }).fill(user);
  await view.page.getByLabel("Password").fill(PASSWORD);
  await view.page.getByRole("button", { name: "Log in" }).click();
  await view.page.getByRole("button", { name: `Log out ${user}` }).waitFor();
  return view;
}

test("under a path, the console logs in, loads its screens, follows a topic and logs out", async () => {
  const view = await loggedIn("root");
  expect((await view.page.context().cookies()).map(({ path }) => path)).toEqual(["/logmq/"]);

  await view.goto("#/queues/a%2Fb/tasks.queue.default");
  await view.page.getByText("shop.charge").waitFor();
  await view.goto("#/access");
  await view.page.getByText("oncall").first().waitFor();

  await broker.call("POST", "/topics", { name: "orders" }, ROOT);
  await view.follow("#/topics/orders?from=live");
  await broker.call("POST", "/topics/orders/records", { value: "just now" }, ROOT);
  await view.page.getByText("just now").first().waitFor();

  await view.page.getByRole("button", { name: "Log out root" }).click();
  await view.page.getByRole("heading", { name: "Log in to LogMQ" }).waitFor();
  expect(await view.page.context().cookies()).toEqual([]);
});

test("under a path, every link and request of every screen stays below the path", async () => {
  await broker.call("POST", "/topics/files/records", { key: "k", value: "the contents" }, ROOT);
  await broker.call("POST", "/subjects/files-value/versions", { schema: '"string"' }, ROOT);
  const view = await loggedIn("root");
  const { page } = view;
  const linksOutside = async () => {
    const links = await page.locator("a[href], link[href], [src]").evaluateAll((all) => all.map((each) => (each as HTMLAnchorElement).href ?? (each as HTMLImageElement).src));
    return links.filter((link) => !link.startsWith(`${url}/`) && !link.startsWith("data:"));
  };
  for (const hash of SCREENS) {
    await view.goto(hash);
    await page.locator("main .waiting").first().waitFor({ state: "detached" });
    expect(await linksOutside(), hash).toEqual([]);
  }

  await view.goto("#/topics/files?search=contents");
  await view.rows("Messages").click();
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download value" }).click()]);
  expect(await linksOutside()).toEqual([]);
  expect(readFileSync(await download.path(), "utf8")).toBe("the contents");
});

test("an idle tab does not repeat a request that was refused, and shows the broker once the user may see it", async () => {
  await broker.call("POST", "/users", { user: "guest", password: PASSWORD }, ROOT);
  const view = await loggedIn("guest");
  const { page } = view;
  const refused: string[] = [];
  page.on("response", (response) => response.status() === 403 && refused.push(response.url()));
  await page.clock.install();
  await view.goto("#/groups/tasks");
  await page.getByRole("alert").waitFor();
  for (let look = 0; look < 3; look += 1) await Promise.all([page.waitForResponse(/whoami|statistics/), page.clock.fastForward(10_000)]);
  expect(refused.filter((each, index) => refused.indexOf(each) !== index)).toEqual([]);

  const rule = { permission: "allow", principal: "User:guest", operation: "describe", resource_type: "cluster", resource_name: "kafka-cluster" };
  await broker.call("POST", "/acls", { rules: [rule] }, ROOT);
  await page.waitForResponse((response) => response.url().endsWith("/statistics") && response.ok());
});

test("under a path, the page of the API has its style, its links and its examples", async () => {
  const view = await loggedIn("root");
  await view.page.goto(`${url}/docs`);
  expect(await view.page.evaluate(() => document.styleSheets[0]!.cssRules.length)).toBeGreaterThan(0);
  expect(await view.page.content()).toContain(`${url}/topics/`);
  await view.page.getByRole("link", { name: "The console", exact: true }).click();
  await view.page.getByRole("button", { name: "Log out root" }).waitFor();
});

test("the read-only user sees a failed job, and can change nothing", async () => {
  const view = await loggedIn("oncall");
  await view.goto("#/queues/tasks/tasks.queue.default/failed");
  await view.page.getByText("shop.charge").click();
  await view.page.getByRole("dialog").getByText("the card has expired").first().waitFor();
  expect(await view.page.getByRole("button", { name: /Retry|Cancel|Pause|Delete/ }).allTextContents()).toEqual([]);

  const changes = [`${QUEUE}/jobs/retry`, `${QUEUE}/jobs/cancel`, `${QUEUE}/pause`, `${QUEUE}/take`, "/topics/tasks.queue.default/records"];
  for (const path of changes) {
    const response = await view.page.request.post(url + path, { data: { states: ["failed"] } });
    expect([path, response.status()]).toEqual([path, 403]);
  }
});

test("a user who may not read an application's queues is told so", async () => {
  await broker.call("POST", "/topics/shop.queue.default/records", { value: { task: "shop.charge" } }, ROOT);
  await broker.call("PUT", "/groups/shop/queues/shop.queue.default", undefined, ROOT);
  const view = await loggedIn("oncall");
  await view.goto("#/tasks?group=shop");
  await view.page.getByText("You may not read these queues").waitFor();
});
