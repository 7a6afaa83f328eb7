/** Requests to the broker that served this page, and what can go wrong with them. */

import { signal } from "@preact/signals";
import { compareClocks } from "./clock";
import type { Schemas } from "./types";

const TIMEOUT_MS = 30_000;

/** The broker's URL, without a slash at its end. Behind a proxy it may have a path. */
export function brokerUrl(): string {
  return new URL(".", location.href).href.slice(0, -1);
}

/** Whether the broker has refused to answer anybody whom it does not know: nothing goes on until somebody logs in. */
export const loginNeeded = signal(false);

const UNAUTHORIZED = 401;

/** Where a wrong password is refused, which says nothing about who is logged in. */
export const LOGIN = "/login";

/** The broker refused, in the words of its problem document. */
export class Refusal extends Error {
  readonly status: number;
  readonly code: string;
  readonly field: string | null;

  constructor(status: number, code: string, detail: string, field: string | null) {
    super(detail);
    this.status = status;
    this.code = code;
    this.field = field;
  }
}

/** No answer came: the broker is gone, or the network in between. */
export class Unreachable extends Error {
  constructor(message = "The broker is not responding.") {
    super(message);
  }
}

/** Part of a path: names may hold anything. */
export function segment(name: string): string {
  return encodeURIComponent(name);
}

/** `?name=value&...` of the parameters that are there. */
export function query(parameters: Record<string, string | number | boolean | null | undefined>): string {
  const given = Object.entries(parameters).filter(([, value]) => value !== null && value !== undefined && value !== "");
  return given.length ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : "";
}

export interface Request {
  method?: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  body?: unknown;
  headers?: Record<string, string>;
  signal?: AbortSignal;
  /** Waits for as long as it takes, as for all jobs of a long backlog. */
  isLong?: true;
  /** Reads the answer, instead of `JSON.parse`. */
  parse?: (text: string) => unknown;
}

/** The answer's JSON. Throws Refusal, Unreachable, or the signal's AbortError. */
export async function call<T>(path: string, request: Request = {}): Promise<T> {
  const signals = [request.signal, request.isLong ? undefined : AbortSignal.timeout(TIMEOUT_MS)];
  const signal = AbortSignal.any(signals.filter((each) => each !== undefined));
  const response = await open(path, { ...request, signal });
  try {
    return (response.status === 204 ? undefined : (request.parse ?? JSON.parse)(await response.text())) as T;
  } catch (error) {
    if (request.signal?.aborted) throw error;
    throw new Unreachable();
  }
}

/** The answer, its body still to be read. Throws as `call` does. */
export async function open(path: string, request: Request): Promise<Response> {
  refuseDotSegments(path);
  const init: RequestInit = {
    method: request.method ?? "GET",
    headers: { Accept: "application/json", ...request.headers },
    cache: "no-store",
  };
  if (request.signal) init.signal = request.signal;
  if (request.body !== undefined) {
    init.body = JSON.stringify(request.body);
    init.headers = { ...init.headers, "Content-Type": "application/json" };
  }
  const sent_ms = Date.now();
  let response: Response;
  try {
    response = await fetch(brokerUrl() + path, init);
  } catch (error) {
    if (error instanceof DOMException && error.name === "AbortError") throw error;
    throw new Unreachable();
  }
  compareClocks(response, sent_ms);
  if (response.status === UNAUTHORIZED && path !== LOGIN) loginNeeded.value = true;
  if (!response.ok) throw refusalOf({ status: response.status, ...(await response.json().catch(() => ({}))) });
  return response;
}

/** A browser resolves `.` and `..` in a path, even if they are escaped, so the request would be about something else. */
function refuseDotSegments(path: string): void {
  const segments = path.split("?")[0]!.split("/");
  const dots = segments.find((each) => each === "." || each === "..");
  if (dots) throw new Error(`A browser cannot send the name “${dots}” in a URL. Use the logmq command instead.`);
}

/** A problem document (RFC 9457). An error from the schema registry has a `message`, and one from a proxy only a status. */
export type ProblemDocument = Partial<Schemas["Problem"]> & { status: number; message?: string };

export function refusalOf({ status, title, detail, message, code, field }: ProblemDocument): Refusal {
  const reason = detail ?? message ?? title ?? `The request failed with status ${status}.`;
  return new Refusal(status, code ?? "", sentence(reason), field ?? null);
}

/** The broker's words begin small, since its other protocols put a code before them. */
function sentence(words: string): string {
  const capital = words.charAt(0).toUpperCase() + words.slice(1);
  return /[.!?]$/.test(capital) ? capital : `${capital}.`;
}

/** Whether the error only says that the request was given up. */
export function isAbort(error: unknown): boolean {
  return error instanceof DOMException && error.name === "AbortError";
}

/** Whether the broker says that what was asked for does not exist. */
export function isMissing(error: unknown): boolean {
  return error instanceof Refusal && error.status === 404;
}

/** Whether the user lacks the right. The broker writes each such refusal into its audit log. */
export function isForbidden(error: unknown): boolean {
  return error instanceof Refusal && error.status === 403;
}

/** Whether the broker may have carried out the request although it failed: no answer came, or a proxy or the cluster gave up. */
export function isOutcomeUnknown(error: unknown): boolean {
  return error instanceof Unreachable || (error instanceof Refusal && error.status >= 500 && error.status <= 504);
}

/** Whether the error ends by itself, once the broker is back or the user has logged in. */
export function isPassing(error: unknown): boolean {
  return error instanceof Unreachable || (error instanceof Refusal && [UNAUTHORIZED, 502, 503, 504].includes(error.status));
}

/** The error as a sentence for a person. */
export function words(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
