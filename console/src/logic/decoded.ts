/** Keys and values that the broker has decoded, as from Avro or Protobuf. */

import type { Message, StreamRecord } from "../api/types";

type Part = "key" | "value";

export interface Decoded {
  /** JSON, or the text itself where it is one. */
  text: string;
  /** Such as `avro, shop.Order, id 12`. */
  origin: string;
}

/** Null where what is stored can be read as it is, or could not be decoded. */
export function decodedOf({ decoded, ...record }: Message, part: Part): Decoded | null {
  const encoding = decoded?.[`${part}_encoding`];
  if (!decoded || !encoding || encoding === "text" || encoding === "binary" || decoded[`${part}_problem`]) return null;
  if (encoding === "json" && isReadable(record[part])) return null;
  const value = decoded[part];
  const schema = decoded[`${part}_schema`];
  return { text: typeof value === "string" ? value : JSON.stringify(value), origin: schema ? `${encoding}, ${schema}` : encoding };
}

/** Why it could not be decoded. */
export function problemOf({ decoded }: Message, part: Part): string | undefined {
  return decoded?.[`${part}_problem`] ?? undefined;
}

/** The number of a schema, with which some JSON begins, is no text. */
function isReadable(stored: StreamRecord["value"]): boolean {
  return typeof stored === "string" && !stored.startsWith("\0");
}

/** The record without decoded fields that say the same as the stored ones: most have no others. */
export function withoutRepetition(record: StreamRecord): StreamRecord {
  const adds = (["key", "value"] as const).some((part) => decodedOf(record, part) ?? problemOf(record, part));
  if (!adds) delete record.decoded;
  return record;
}
