/** The addresses of an application's pages. */

import { query } from "../../api/client";
import type { Scope } from "../../api/tasks";
import { link } from "../../router";

/** `tab` is empty for the tasks. `filters` are those of the search. */
export function tasksLink(tab: string, scope: Scope, filters: Record<string, string> = {}): string {
  return link("tasks", ...(tab ? [tab] : [])) + query({ ...filters, ...scope });
}
