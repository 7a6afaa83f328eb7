/** Steps that the tests of actions share. */

import type { Page } from "playwright-core";
import type { Api } from "./broker";
import type { Console } from "./console";

export const button = ({ page }: Console, name: string) => page.getByRole("button", { name, exact: true });

export const click = (view: Console, name: string) => button(view, name).click();

/** The second click of a double click, wherever the first has left the pointer. */
export async function clickAgain({ page }: Console): Promise<void> {
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });
}

/** The broker carries out the next such request, but its answer arrives only after `release`. */
export async function holdAnswer(page: Page, url: string): Promise<{ isHeld: Promise<void>; release: () => void }> {
  let [held, release] = [() => {}, () => {}];
  const isHeld = new Promise<void>((resolve) => (held = resolve));
  const isReleased = new Promise<void>((resolve) => (release = resolve));
  await page.route(
    url,
    async (route) => {
      const response = await route.fetch();
      held();
      await isReleased;
      await route.fulfill({ response });
    },
    { times: 1 },
  );
  return { isHeld, release };
}

/** The broker carries out the next such request, but its answer is lost. */
export const loseAnswer = (page: Page, url: string) => page.route(url, (route) => route.fetch().then(() => route.abort()), { times: 1 });

/** The default queue of an application, which the tests fill and work on through HTTP. */
export function queueOf(broker: Api, group: string) {
  const topic = `${group}.queue.default`;
  const path = `/groups/${group}/queues/${topic}`;
  const take = async (count: number) => (await broker.call<{ jobs: { receipt: string }[] }>("POST", `${path}/take?count=${count}&lock_ms=3600000&timeout_ms=20000`)).jobs;
  return {
    topic,
    path,
    take,
    counts: () => broker.call<Record<string, unknown>>("GET", path),
    enqueue: async (count: number, task: string, kwargs: object = {}, headers: Record<string, string> = {}) => {
      await broker.call("POST", `/topics/${topic}/records`, { records: Array(count).fill({ value: { task, args: [], kwargs }, headers }) });
      await broker.call("PUT", path);
    },
    fail: async (count: number, reason = "no") => {
      for (const { receipt } of await take(count)) await broker.call("POST", `${path}/reject`, { receipt, reason });
    },
  };
}
