/** Which screen the part of the address behind `#` names: `#/topics/orders/partitions?partition=2`. */

import { signal } from "@preact/signals";

export interface Route {
  /** The decoded parts of the path: `["topics", "orders"]`. */
  path: string[];
  query: URLSearchParams;
}

export function parseRoute(hash: string): Route {
  const [path = "", query = ""] = hash.replace(/^#?\/?/, "").split("?", 2);
  return { path: current(path.split("/").filter(Boolean).map(decoded)), query: new URLSearchParams(query) };
}

/** Older links name a queue below its group, and call its failed jobs `dead`, as `#/groups/mailers/queues/emails/dead`. */
function current(path: string[]): string[] {
  const [section, group = "", part, ...rest] = path;
  if (section === "groups" && part === "queues" && rest.length > 0) return current(["queues", group, ...rest]);
  return section === "queues" && path[3] === "dead" ? [...path.slice(0, 3), "failed"] : path;
}

function decoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part; // a stray percent sign, typed by hand
  }
}

/** `link("topics", "a b")` -> `#/topics/a%20b`. */
export function link(...path: string[]): string {
  return `#/${path.map(encodeURIComponent).join("/")}`;
}

export const route = signal<Route>(parseRoute(location.hash));
/** The address of the screen that is shown; the browser's own is ahead of it until it tells of a navigation. */
let shown = location.hash;

addEventListener("hashchange", () => {
  shown = location.hash;
  route.value = parseRoute(shown);
});

export function go(hash: string): void {
  location.hash = hash;
}

/**
 * Put what the screen shows into the address without a step in the browser's history; not if another screen is on its
 * way, whose address it would overwrite.
 */
export function remember(parameters: Record<string, string>): void {
  if (location.hash !== shown) return;
  const given = Object.entries(parameters).filter(([, value]) => value !== "");
  const query = given.length ? `?${new URLSearchParams(given)}` : "";
  history.replaceState(history.state, "", `#/${route.peek().path.map(encodeURIComponent).join("/")}${query}`);
  shown = location.hash;
}
