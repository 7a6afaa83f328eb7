/** Server-Sent Events by fetch: unlike EventSource it shows the broker's words when it refuses, and can be cancelled. */

import { EventParser, type ServerEvent } from "../logic/sse";
import { open, refusalOf, type Request, Unreachable } from "./client";

/**
 * Calls `take` with the events that arrived together, and the id after which to continue; returns when the broker ends
 * the stream.
 *
 * Throws Refusal, Unreachable, or AbortError.
 */
export async function readEvents(
  path: string,
  request: Request & { signal: AbortSignal },
  take: (events: ServerEvent[], lastEventId: string | null) => void,
  lastEventId: string | null = null,
): Promise<void> {
  const headers: Record<string, string> = { Accept: "text/event-stream" };
  if (lastEventId !== null) headers["Last-Event-ID"] = lastEventId;
  const response = await open(path, { ...request, headers });
  const parser = new EventParser();
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
      take(parser.feed(piece.value), parser.lastEventId);
    }
  } catch (error) {
    if (request.signal.aborted) throw new DOMException("given up", "AbortError");
    throw error instanceof TypeError ? new Unreachable() : error;
  }
}

/** Makes a call that reports its progress, and returns its result. Throws as `readEvents` does. */
export async function follow<T>(path: string, body: unknown, signal: AbortSignal, onProgress: (progress: T) => void): Promise<T> {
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
