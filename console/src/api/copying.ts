/** Copying and converting a topic: the broker reports how far it has come. A copy stops when the request is aborted. */

import { segment } from "./client";
import { follow } from "./events";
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
