/** Recognises the messages of Django's and Celery's tasks. Their arguments stay text, because parsing would round large numbers. */

import type { QueueName } from "../api/queues";
import type { Job, Message } from "../api/types";
import { headerOf, isTaskQueue } from "./jobs";
import { hideMarks, isJson, jsonOf, readable } from "./json";

export interface Task {
  name: string;
  id: string | null;
  /** As in a call: `7, copy=true`. Null if only the serialized body has them. */
  arguments: string | null;
}

/** Each argument is cut at this length, so that a large one does not hide those behind it. */
const ARGUMENT_LENGTH = 200;
const IMPORT_PATH = /^[\p{ID_Continue}]+(\.[\p{ID_Continue}]+)+$/u;
const CALL_FIELDS = ["task", "args", "kwargs", "names", "id", "secrets"];

/** Null for any other message. `isTask` says that the broker has found a task in it, and that its queue is one of tasks. */
export function taskOf(message: Message, isTask = false): Task | null {
  const envelope = jsonOf(headerOf(message, "celery")) as { headers?: Record<string, unknown> } | null | undefined;
  const { task, id, argsrepr, kwargsrepr } = envelope?.headers ?? {};
  if (typeof task !== "string") return taskInValue(message, isTask || envelope !== undefined);

  // Celery describes the arguments in its headers, so a pickled or compressed body need not be read.
  const isDescribed = typeof argsrepr === "string" && typeof kwargsrepr === "string";
  return { name: task, id: textOf(id), arguments: isDescribed ? argumentsOf(argsrepr, kwargsrepr) : null };
}

/** Whether the broker can copy a job: the job has ended, its message is still stored, and its task is neither Celery's nor Django's. */
export function canRunAgain(queue: QueueName, { state, in_queue, task, record }: Pick<Job, "state" | "in_queue" | "task"> & { record: Message | null }): boolean {
  const hasEnded = !in_queue || state === "failed";
  if (!hasEnded || !task || !record || !isTaskQueue(queue) || headerOf(record, "celery") !== null) return false;
  const fields = typeof record.value === "string" ? fieldsOf(record.value) : null;
  return fields !== null && !fields.has("queue_name");
}

/** The arguments of a call that are exactly a word: the name or position of each, and its value as the exact filter takes it. */
export function exactArguments(call: string, word: string): { name: string; value: string }[] {
  return (itemsOf(`(${call})`) ?? []).flatMap((item, position) => {
    const [, name = String(position), written = ""] = /^(?:(\w+)=)?(.*)$/s.exec(item)!;
    const text = /^(["'])(.*)\1$/s.exec(written)?.[2];
    const isWord = (text ?? written).toLowerCase() === word.toLowerCase();
    return isWord ? [{ name, value: text === undefined ? written : JSON.stringify(text) }] : [];
  });
}

/** The names of the positional arguments in the value of a job's message. Empty if it has none, as with Celery. */
export function parameterNames(value: unknown): string[] {
  const names = typeof value === "string" ? jsonOf(fieldsOf(value)?.get("names") ?? null) : null;
  return Array.isArray(names) ? names.map(String) : [];
}

/** `id=7` as `id="7"`, since the filter takes 7 for a number. Empty if the value already is a string. */
export function asStringArgument(argument: string): string {
  const [, name, value = ""] = /^([^=]+)=\s*(.*?)\s*$/s.exec(argument) ?? [];
  return /^[^"[{]/.test(value) && isJson(value) ? `${name!.trim()}="${value}"` : "";
}

/** What to tell a person whose request for a new job of a task got no answer. */
export const lostJobAdvice = (task: string) => `The job may already have been created. Before you try again, look for a new job of ${task} under Jobs.`;

/** Django's tasks, and those of Celery's protocol 1, are JSON objects. */
function taskInValue({ value }: Message, isTask: boolean): Task | null {
  if (typeof value !== "string" || !value.includes('"task"')) return null;
  const fields = fieldsOf(hideMarks(value));
  const name = textOf(jsonOf(fields?.get("task") ?? null));
  if (fields === null || name === null) return null;

  // An application's own JSON can have a field "task" too, and its other fields must not be hidden.
  const isEnqueued = fields.has("enqueued_at") && fields.has("kwargs");
  const isOnlyCall = [...fields.keys()].every((field) => CALL_FIELDS.includes(field));
  const isDjango = IMPORT_PATH.test(name) && (isEnqueued || isOnlyCall);
  if (!isDjango && !isTask) return null;

  return {
    name,
    id: textOf(jsonOf(fields.get("id") ?? null)),
    arguments: readable(argumentsOf(fields.get("args") ?? "[]", fields.get("kwargs") ?? "{}")),
  };
}

const textOf = (value: unknown) => (typeof value === "string" ? value : null);

const shortened = (text: string) => (text.length > ARGUMENT_LENGTH ? `${text.slice(0, ARGUMENT_LENGTH)}…` : text);

/** A text that is no list or mapping is kept as it is, such as Celery's `argsrepr="<hidden>"`. */
function argumentsOf(args: string, kwargs: string): string {
  const positional = itemsOf(args) ?? [args];
  const fields = fieldsOf(kwargs);
  const named = fields ? [...fields].map(([name, value]) => `${name}=${value}`) : [kwargs];
  return [...positional, ...named].filter(Boolean).map(shortened).join(", ");
}

/** The text of each value of a JSON object or a Python dict, by its name. */
export function fieldsOf(text: string): Map<string, string> | null {
  const items = itemsOf(text);
  if (items === null) return null;
  const fields = new Map<string, string>();
  for (const item of items) {
    const key = /^["']([^"']*)["']\s*:\s*/.exec(item);
    if (key === null) return null;
    fields.set(key[1]!, item.slice(key[0].length));
  }
  return fields;
}

/** The texts between the outermost commas of a collection in JSON or Python. Null if it is none, or is cut off. */
function itemsOf(collection: string): string[] | null {
  const text = collection.trim();
  if (!/^[[({]/.test(text)) return null;
  const items: string[] = [];
  let start = 1;
  let depth = 0;
  let quote = "";
  for (let at = 0; at < text.length; at += 1) {
    const character = text[at]!;
    if (quote !== "") {
      if (character === "\\") at += 1;
      if (character === quote) quote = "";
      continue;
    }
    if (`"'`.includes(character)) quote = character;
    if ("[({".includes(character)) depth += 1;
    if ("])}".includes(character)) depth -= 1;
    if (depth === 0 || (depth === 1 && character === ",")) {
      items.push(text.slice(start, at).trim());
      start = at + 1;
    }
    if (depth === 0) return start === text.length ? items.filter(Boolean) : null;
  }
  return null;
}
