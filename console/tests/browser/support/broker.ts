/** A real broker as a process of its own, on a port that the system chose. */

import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

export const REPOSITORY = resolve(import.meta.dirname, "../../../..");
export const PYTHON = process.env["LOGMQ_TEST_PYTHON"] ?? join(REPOSITORY, ".venv/bin/python");

export class Broker {
  readonly directory: string;
  port = 0;
  /** Beside the port. */
  flags: string[] = [];
  #process: ChildProcess | null = null;

  constructor() {
    this.directory = mkdtempSync(join(tmpdir(), "logmq-console-"));
  }

  /** On a directory of its own, on this port if it matters, with superusers by their passwords. */
  static async start(port = 0, flags: string[] = [], superusers: Record<string, string> = {}): Promise<Broker> {
    const broker = new Broker();
    broker.port = port;
    broker.flags = flags;
    for (const [name, password] of Object.entries(superusers)) broker.#addUser(name, password);
    await broker.start();
    return broker;
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  /** Start it, again on the port that it had before. */
  async start(): Promise<void> {
    const flags = ["--port", String(this.port), ...this.flags]; // the data lies in ./data
    const environment = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("LOGMQ_")));
    const broker = (this.#process = spawn(PYTHON, ["-m", "logmq", "serve", ...flags], {
      cwd: this.directory,
      env: environment,
      stdio: ["ignore", "ignore", "pipe"],
    }));
    this.port = await readyPort(broker);
  }

  #addUser(name: string, password: string): void {
    execFileSync(PYTHON, ["-m", "logmq", "user", "add", name, "--superuser", "--data-dir", "data", "--password-file", "-"], {
      cwd: this.directory,
      input: `${password}\n`,
      stdio: ["pipe", "ignore", "inherit"],
    });
  }

  async stop(signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
    const broker = this.#process;
    this.#process = null;
    if (!broker || broker.exitCode !== null) return;
    broker.kill(signal);
    await once(broker, "exit");
  }

  async remove(): Promise<void> {
    await this.stop();
    rmSync(this.directory, { recursive: true, force: true });
  }

  call<T = unknown>(method: string, path: string, body?: unknown, headers: Record<string, string> = {}): Promise<T> {
    return callAt(this.url, method, path, body, headers);
  }

  /** Lines of the text protocol, as nc would send them. */
  async say(lines: string[]): Promise<void> {
    const socket = connect(this.port, "127.0.0.1");
    socket.resume();
    socket.end(`${lines.join("\n")}\nQUIT\n`);
    await once(socket, "close");
  }
}

/** A broker that may have been started by another process. */
export type Api = Pick<Broker, "call">;

/** A call of the HTTP API; the answer's JSON. */
export async function callAt<T>(url: string, method: string, path: string, body?: unknown, headers: Record<string, string> = {}): Promise<T> {
  const response = await fetch(url + path, {
    method,
    ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    headers: { "Content-Type": "application/json", ...headers },
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
  return (text ? JSON.parse(text) : null) as T;
}

/** Waits for the banner. Throws with what was printed instead. */
function readyPort(broker: ChildProcess): Promise<number> {
  const log = broker.stderr!;
  let printed = "";
  return new Promise((resolve, reject) => {
    const read = (piece: Buffer) => {
      printed += String(piece);
      const ready = /ready on \S+:(\d+)/.exec(printed);
      if (!ready) return;
      log.off("data", read);
      log.resume(); // a broker whose log nobody takes would stand still
      resolve(Number(ready[1]));
    };
    log.on("data", read);
    log.once("end", () => reject(new Error(`the broker did not start:\n${printed}`)));
  });
}
