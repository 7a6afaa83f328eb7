/** The console's pulse: looks at the broker each second, keeps the last minutes, and knows whether it is there. */

import { batch, signal } from "@preact/signals";
import { getBroker, getStatistics, getWhoami } from "./api/broker";
import { loginNeeded, Refusal, words } from "./api/client";
import type { Broker, Statistics } from "./api/types";
import { extended } from "./logic/history";

const INTERVAL_MS = 1000;
const TIMEOUT_MS = 4000;
/** The broker's own facts change rarely: they are asked for at every such look. */
const BROKER_EVERY = 5;
const SERVER_ERROR = 500;

export const broker = signal<Broker | null>(null);
export const history = signal<readonly Statistics[]>([]);

/** Since when the broker does not answer; null while it does. */
export const lostSince = signal<number | null>(null);

/** Why the broker shows this user nothing of itself, in its words; null while it does. */
export const hidden = signal<string | null>(null);

/** Grows each time the broker is there again, so that screens ask anew. */
export const reconnects = signal(0);

/** Grows with each look that the broker answers, unless it asks for a login. */
export const answeredLooks = signal(0);

/** Begin; it goes on for as long as the page is open. */
export async function watchBroker(): Promise<never> {
  for (let look = 0; ; look += 1) {
    const again = loginNeeded.peek() || (await lookAt(look % BROKER_EVERY === 0 || lostSince.peek() !== null));
    if (!again) look = -1;
    await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
  }
}

async function lookAt(withBroker: boolean): Promise<boolean> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  try {
    if (hidden.peek() !== null && !(await mayLook(signal))) {
      found();
      return false;
    }
    const [statistics, facts] = await Promise.all([getStatistics(signal), withBroker ? getBroker(signal) : null]);
    batch(() => {
      history.value = extended(history.value, statistics);
      if (facts) broker.value = facts;
      hidden.value = null;
      found();
    });
    return true;
  } catch (error) {
    // A broker that refuses is there.
    if (error instanceof Refusal && error.status < SERVER_ERROR) {
      batch(() => {
        hidden.value = loginNeeded.peek() ? null : words(error);
        found();
      });
    } else lostSince.value ??= Date.now();
    return false;
  }
}

/** The broker writes each refusal into its audit log, but not this question. */
async function mayLook(signal: AbortSignal): Promise<boolean> {
  return (await getWhoami(signal)).operations.includes("describe");
}

function found(): void {
  if (lostSince.value !== null) reconnects.value += 1;
  lostSince.value = null;
  if (!loginNeeded.peek()) answeredLooks.value += 1;
}
