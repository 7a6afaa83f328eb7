/** The jobs of real workers of Celery and Django are retried and cancelled, on one broker and through each broker of a cluster. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { Broker, PYTHON, REPOSITORY } from "./support/broker";
import { openConsole } from "./support/console";
import { ETCD, startEtcd } from "./support/etcd";
import { click } from "./support/steps";

const SUPPORT = join(import.meta.dirname, "support");
const PATIENCE = { timeout: 60_000 };

const FRAMEWORKS = [
  { group: "celery", queue: "celery", program: "import celery_shop" },
  { group: "django", queue: "default", program: "import django_shop; django_shop.main()" },
];

describe.for(["one broker", "a cluster"])("on %s", (place) => {
  const isSkipped = place === "a cluster" && !ETCD;
  const brokers: Broker[] = [];
  let etcd: Awaited<ReturnType<typeof startEtcd>> | undefined;

  beforeAll(async () => {
    if (isSkipped) return;
    etcd = place === "a cluster" ? await startEtcd() : undefined;
    brokers.push(await Broker.start(0, etcd?.flags));
    if (etcd) brokers.push(await Broker.start(0, etcd.flags));
  }, 120_000);

  afterAll(async () => {
    await Promise.all(brokers.map((broker) => broker.stop("SIGKILL").then(() => broker.remove())));
    await etcd?.remove();
  });

  test.for(FRAMEWORKS)("the jobs of $group are retried and cancelled", { timeout: 180_000 }, async ({ group, queue, program }, { skip }) => {
    if (isSkipped) return skip();
    const [first, last] = [brokers[0]!, brokers.at(-1)!];
    const env = { ...process.env, PYTHONPATH: `${SUPPORT}:${join(REPOSITORY, "src")}`, PYTHONDONTWRITEBYTECODE: "1", C_FORCE_ROOT: "1" };
    const worker = spawn(PYTHON, ["-c", program, `127.0.0.1:${first.port}`], { env, stdio: ["pipe", "ignore", "inherit"] });
    onTestFinished(async () => {
      worker.stdin.end();
      if (worker.exitCode === null) await once(worker, "exit");
    });
    const topic = `${group}.queue.${queue}`;
    const counts = () => first.call("GET", `/groups/${group}/queues/${topic}`);
    const done = async () => (await first.call<{ jobs: { arguments: string }[] }>("GET", `/jobs?group=${group}&state=done`)).jobs.map((job) => job.arguments);
    await expect.poll(counts, PATIENCE).toMatchObject({ failed: 2, delayed: 2 });

    const search = await openConsole({ url: last.url });
    await search.goto(`#/tasks/jobs?group=${group}&search=acme`);
    await click(search, "Retry matches…");
    await search.page.getByText("Left alone: 1 delayed job.").waitFor();
    await click(search, "Retry 1 job");
    await expect.poll(done, PATIENCE).toEqual([expect.stringContaining("acme")]);
    await click(search, "Cancel matches…");
    await click(search, "Cancel 1 job");
    await expect.poll(counts).toMatchObject({ failed: 1, delayed: 1 });

    const list = await openConsole({ url: first.url });
    await list.goto(`#/queues/${group}/${topic}/failed`);
    await list.rows("Jobs").getByText("globex").waitFor();
    await click(list, "Cancel all…");
    await click(list, "Cancel 1 job");
    await expect.poll(counts).toMatchObject({ failed: 0, delayed: 1 });
    expect(await done()).toHaveLength(1);
  });
});
