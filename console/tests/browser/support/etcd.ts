/** A real etcd and a directory for objects, on which brokers form a cluster. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { vi } from "vitest";

export const ETCD = ["/usr/bin/etcd", "/usr/local/bin/etcd"].find((place) => existsSync(place));

/** The side of a connection that closes first keeps its port in TIME_WAIT, so the system gives it to nobody else. */
async function freePort(): Promise<number> {
  const server = createServer((socket) => socket.end()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(connect(port, "127.0.0.1").resume(), "close");
  await once(server.close(), "close");
  return port;
}

/** `flags` make a broker join the cluster. */
export async function startEtcd(): Promise<{ flags: string[]; remove: () => Promise<void> }> {
  const directory = mkdtempSync(join(tmpdir(), "logmq-console-"));
  const [client, peer] = [await freePort(), await freePort()];
  const [clients, peers] = [`http://127.0.0.1:${client}`, `http://127.0.0.1:${peer}`];
  const etcd = spawn(
    ETCD!,
    ["--data-dir", join(directory, "etcd"), "--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", `default=${peers}`],
    { stdio: "ignore" },
  );
  const remove = async () => {
    if (etcd.kill("SIGKILL")) await once(etcd, "exit");
    rmSync(directory, { recursive: true, force: true });
  };
  try {
    await vi.waitUntil(() => fetch(`${clients}/health`).then((answer) => answer.ok, () => false), { timeout: 40_000 });
  } catch (error) {
    await remove();
    throw error;
  }
  return { flags: [`--cluster=etcd://127.0.0.1:${client}/console`, `--objects=file://${directory}/objects`], remove };
}
