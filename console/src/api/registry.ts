/** The calls of the schema registry, which follow Confluent's REST API. */

import { call, query, segment } from "./client";

export interface SubjectVersion {
  subject: string;
  version: number;
}

export interface SchemaVersion extends SubjectVersion {
  id: number;
  guid?: string;
  /** Left out for Avro. */
  schemaType?: string;
  schema: string;
  references?: (SubjectVersion & { name: string })[];
}

export interface Compatibility {
  level: string;
  /** The API does not tell whether a subject inherits this level or has set the same one. */
  isDefault: boolean;
}

const pathOf = (subject: string) => `/subjects/${segment(subject)}/versions`;

export const getSubjects = (signal: AbortSignal, subjectPrefix?: string) => call<string[]>(`/subjects${query({ subjectPrefix })}`, { signal });

export const getVersions = (subject: string, signal: AbortSignal) => call<number[]>(pathOf(subject), { signal });

export const getVersion = (subject: string, version: number | "latest", signal: AbortSignal) =>
  call<SchemaVersion>(`${pathOf(subject)}/${version}`, { signal });

/** The ids of the schemas that refer to a version. */
export const getReferrers = ({ subject, version }: SubjectVersion, signal: AbortSignal) =>
  call<number[]>(`${pathOf(subject)}/${version}/referencedby`, { signal });

export const getVersionsOfSchema = (id: number, signal: AbortSignal) => call<SubjectVersion[]>(`/schemas/ids/${id}/versions`, { signal });

const getLevel = async (path: string, signal: AbortSignal) => (await call<{ compatibilityLevel: string }>(path, { signal })).compatibilityLevel;

export const getDefaultLevel = (signal: AbortSignal) => getLevel("/config", signal);

export async function getCompatibility(subject: string, signal: AbortSignal): Promise<Compatibility> {
  const [level, defaultLevel] = await Promise.all([getLevel(`/config/${segment(subject)}?defaultToGlobal=true`, signal), getDefaultLevel(signal)]);
  return { level, isDefault: level === defaultLevel };
}
