/** Copying and converting a topic: the broker reports how far it has come. A copy stops when the request is aborted. */

import { refusalOf, segment, Unreachable } from "./client";
import { readEvents } from "./events";
import type { Schemas } from "./types";

export type Copy = Schemas["NewCopy"];
export type CopyProgress = Schemas["CopyProgress"];
export type Progress = Schemas["ConversionProgress"];

/** Returns what was copied. Throws Refusal, Unreachable, or AbortError. */
export function copyTopic(
  topic: string,
  copy: Copy,
  signal: AbortSignal,
  onProgress: (progress: CopyProgress) => void,
): Promise<CopyProgress> {
  return follow(`/topics/${segment(topic)}/copies`, copy, signal, onProgress);
}

/** Converts a plain topic to the batch format. Throws Refusal or Unreachable. */
export function convertTopic(topic: string, onProgress: (progress: Progress) => void): Promise<Progress> {
  return follow(`/topics/${segment(topic)}/conversion`, undefined, new AbortController().signal, onProgress);
}

async function follow<T>(path: string, body: unknown, signal: AbortSignal, onProgress: (progress: T) => void): Promise<T> {
  let end: T | null = null;
  await readEvents(path, { method: "POST", body, signal }, (events) => {
    for (const { event, data } of events) {
      if (event === "problem") throw refusalOf(JSON.parse(data));
      onProgress(JSON.parse(data));
      if (event === "end") end = JSON.parse(data);
    }
  });
  if (end === null) throw new Unreachable();
  return end;
}
