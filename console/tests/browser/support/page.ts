/** The browser of a process of tests, and the page that serves one test after the other. */

import { existsSync } from "node:fs";
import { chromium, type Page } from "playwright-core";

// The first one has no windows to draw, and takes half the processor time.
const PLACES = ["/usr/bin/chromium-headless-shell", "/usr/bin/chromium", "/usr/bin/chromium-browser", "/usr/bin/google-chrome"];

const executablePath = process.env["CHROMIUM"] ?? PLACES.find((place) => existsSync(place));
if (!executablePath) throw new Error(`No Chromium at ${PLACES.join(", ")}: install one, or name it in CHROMIUM.`);

const browser = await chromium.launch({
  executablePath,
  args: [
    "--renderer-process-limit=1", // none in reserve
    "--js-flags=--max-optimized-bytecode-size=0 --no-maglev", // no page lives long enough for optimised code to pay
    ...(process.getuid?.() === 0 ? ["--no-sandbox"] : []), // it does not work for root, who runs the tests in containers
  ],
});

/** A page that knows nothing. */
export async function newPage(): Promise<Page> {
  const context = await browser.newContext();
  context.setDefaultTimeout(20_000);
  return context.newPage();
}

/** A new page would compile all scripts again. */
export const usual = await newPage();

/** Make it know nothing again. `url` is of the same site, so that its process stays. */
export async function forget(page: Page, url: string): Promise<void> {
  page.removeAllListeners();
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await page.goto(url);
  await page.context().setStorageState({ cookies: [], origins: [] });
}
