/** The console open in a browser, which writes down whatever goes wrong in it. */

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import type axe from "axe-core";
import type { Page } from "playwright-core";
import { afterEach, expect, inject } from "vitest";
import { forget, newPage, usual } from "./page";

export const DESKTOP = { width: 1280, height: 860 };
export const PHONE = { width: 360, height: 740 };

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

interface Look {
  size?: { width: number; height: number };
  scheme?: "light" | "dark";
  /** Another broker than the one with the data. */
  url?: string;
  /** With nothing in the browser's cache. */
  anew?: boolean;
}

let opened: Console[] = [];

afterEach(async () => {
  const problems = opened.flatMap((each) => each.problems);
  await Promise.all(opened.map(({ page }) => (page === usual ? forget(page, `${inject("url")}/healthz`) : page.context().close())));
  opened = [];
  expect(problems, "what the browser complained about").toEqual([]);
});

export class Console {
  readonly page: Page;
  readonly url: string;
  /** Errors of scripts, and whatever the content security policy forbade. */
  readonly problems: string[] = [];

  constructor(page: Page, url: string) {
    this.page = page;
    this.url = url;
    page.on("pageerror", (error) => this.problems.push(`error: ${error.stack}`));
    page.on("console", (message) => {
      // Chromium notes each refusal and each lost connection here; both are part of the tests.
      if (message.type() === "error" && !/Failed to load resource/.test(message.text())) this.problems.push(message.text());
    });
    page.on("request", (request) => {
      if (!request.url().startsWith(url)) this.problems.push(`asked another host: ${request.url()}`);
    });
  }

  async goto(hash: string): Promise<void> {
    await this.page.goto(`${this.url}/${hash}`);
    await this.page.locator("h1").waitFor();
  }

  /** Open a live tail. It misses nothing from now on: the broker has said where it begins. */
  async follow(hash: string): Promise<void> {
    const session = await this.page.context().newCDPSession(this.page);
    await session.send("Network.enable");
    const streams = new Set<string>();
    session.on("Network.responseReceived", ({ requestId, response }) => {
      if (response.mimeType === "text/event-stream") streams.add(requestId);
    });
    const began = new Promise<void>((resolve) => {
      session.on("Network.dataReceived", ({ requestId }) => streams.has(requestId) && resolve());
    });
    await this.goto(hash);
    await began;
    await session.detach();
    await this.page.getByText("waiting for messages").waitFor();
  }

  /** The rows of a table that exist now. */
  rows(table: string) {
    return this.page.getByRole("grid", { name: table }).locator(".grid-body").getByRole("row");
  }

  /** What axe finds to be inaccessible, in words; all of it, or by some of its rules. */
  async complaints(...rules: string[]): Promise<string[]> {
    if (!(await this.page.evaluate(() => "axe" in globalThis))) await this.page.evaluate(AXE);
    const options: axe.RunOptions = { resultTypes: ["violations"], ...(rules.length ? { runOnly: rules } : {}) };
    const violations = await this.page.evaluate(
      async (options) => (await (globalThis as unknown as { axe: typeof axe }).axe.run(document, options)).violations,
      options,
    );
    return violations.map((each) => `${each.id}: ${each.help}\n${each.nodes.map((node) => `  ${node.html} ${node.failureSummary}`).join("\n")}`);
  }

  /** How far the page reaches beyond the window's width. */
  async overhang(): Promise<number> {
    return this.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  }
}

export async function openConsole({ size = DESKTOP, scheme = "light", url = inject("url"), anew = false }: Look = {}): Promise<Console> {
  const taken = anew || opened.some(({ page }) => page === usual);
  const page = taken ? await newPage() : usual;
  const opening = new Console(page, url);
  opened.push(opening);
  await page.setViewportSize(size);
  await page.emulateMedia({ colorScheme: scheme, reducedMotion: "reduce" });
  return opening;
}
