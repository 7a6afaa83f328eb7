/** The calls of the HTTP API about outboxes. */

import { call, query, segment } from "./client";
import type { Schemas } from "./types";

export type Outbox = Schemas["OutboxLine"];
export type RefusedRow = Schemas["RefusedRow"];

const pathOf = ({ group, name }: Outbox) => `/groups/${segment(group)}/outboxes/${segment(name)}`;

/** An empty `group` stands for all applications. */
export const getOutboxes = async (group: string, signal: AbortSignal) => (await call<Schemas["OutboxList"]>(`/outboxes${query({ group })}`, { signal })).outboxes;

/** Returns the number of rows that a relay has deleted. */
export const cancelRows = async (outbox: Outbox, rows: RefusedRow[]) =>
  (await call<Schemas["CancelledRows"]>(`${pathOf(outbox)}/cancel`, { method: "POST", body: { ids: rows.map(({ id }) => id) } })).count;

export const forgetOutbox = (outbox: Outbox) => call(pathOf(outbox), { method: "DELETE" });
