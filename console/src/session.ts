/** Who uses the console, and whether somebody has to say so first. A broker that asks nobody has no such somebody. */

import { signal } from "@preact/signals";
import { getTopic, getWhoami, postLogin, postLogout } from "./api/broker";
import { isAbort, loginNeeded } from "./api/client";
import type { Operation, Whoami } from "./api/types";
import { reconnects } from "./link";
import { useResource } from "./resource";

/** Null until the broker has said it. */
export const who = signal<Whoami | null>(null);

/** Ask who this is. A refusal brings the login up; without an answer the pulse tells of it. */
export async function identify(): Promise<void> {
  try {
    who.value = await getWhoami();
  } catch (error) {
    if (isAbort(error)) throw error;
  }
}

/** Where somebody is logged in, there may be topics and groups that the broker does not show to this user. */
export const mayMissSome = () => !!who.value?.method;

/** `No topics yet`, or `No topics that you may see`. */
export function none(what: string): string {
  return mayMissSome() ? `No ${what} that you may see` : `No ${what} yet`;
}

/** Whether this user may do something with the cluster; as long as it is not known, the broker is left to refuse. */
export function mayCluster(operation: Operation): boolean {
  return who.value?.operations.includes(operation) ?? true;
}

/** Whether this user may do all of `operations` with a topic. False without a topic, and until the broker has answered. */
export function useMayUseTopic(topic: string | undefined, ...operations: Operation[]): boolean {
  const load = async (signal: AbortSignal) => (topic === undefined ? null : getTopic(topic, signal));
  const allowed = useResource(topic ?? "", load).data.value?.operations ?? [];
  return topic !== undefined && operations.every((operation) => allowed.includes(operation));
}

export function mayCreateTopics(): boolean {
  return who.value?.creates_topics ?? true;
}

/** Throws Refusal: wrong, or too often wrong; Unreachable. */
export async function login(user: string, password: string): Promise<void> {
  const before = who.peek();
  who.value = await postLogin({ user, password });
  // What another user had on the screen is not for this one.
  if (before !== null && before.principal !== who.peek()!.principal) location.reload();
  loginNeeded.value = false;
  reconnects.value += 1;
}

/** Begins anew, so that nothing of what was shown stays. Throws Unreachable. */
export async function logout(): Promise<void> {
  await postLogout();
  location.reload();
}
