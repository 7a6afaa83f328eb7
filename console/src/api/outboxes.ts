/** The calls of the HTTP API about outboxes. */

import { call, query } from "./client";
import type { Schemas } from "./types";

export type Outbox = Schemas["OutboxLine"];
export type RefusedRow = Schemas["RefusedRow"];

/** An empty `group` stands for all applications. */
export const getOutboxes = async (group: string, signal: AbortSignal) => (await call<Schemas["OutboxList"]>(`/outboxes${query({ group })}`, { signal })).outboxes;
