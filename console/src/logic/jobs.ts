/** What the console reads from a job and a queue's settings. */

import type { QueueName } from "../api/queues";
import type { Job, Message } from "../api/types";

/** The group of LogMQ's own tasks, unless an application names another. */
export const TASK_GROUP = "tasks";

/** Whether a queue is named as those of LogMQ's, Django's and Celery's tasks are. */
export const isTaskQueue = ({ group, topic }: QueueName) => topic.startsWith(`${group}.queue.`);

/** The broker's name for the tasks beyond those that it counts one by one. */
export const OTHER_TASKS = "(other)";

/** The name by which an application knows a queue: `tasks.queue.default` -> `default`. */
export const queueName = (queue: QueueName) => (isTaskQueue(queue) ? queue.topic.slice(`${queue.group}.queue.`.length) : queue.topic);

export const headerOf = ({ headers }: Message, name: string) => headers.find((header) => header.name === name)?.value ?? null;

/** 0 if the job has no priority, or an invalid one. */
export function priorityOf(message: Message): number {
  const value = headerOf(message, "logmq-job-priority");
  return typeof value === "string" && /^[+-]?(100|0?\d\d?)$/.test(value) ? Number(value) : 0;
}

/** An error's first line is its summary. A traceback may follow. */
export function partsOfError(error: string): { summary: string; traceback: string } {
  const end = error.search(/\r?\n|$/);
  return { summary: error.slice(0, end), traceback: error.slice(end).replace(/^[\r\n]+/, "").trimEnd() };
}

/** A running job that was cancelled stays in its queue until its worker has stopped it. */
export const isBeingCancelled = (job: Job) => job.state === "cancelled" && job.in_queue;

export const hasParents = ({ record }: Job) => record !== null && headerOf(record, "logmq-job-after") !== null;

/** Whether a text has the form of a job's id, such as `0-17`. */
export function isJobId(text: string): boolean {
  return /^\d+-\d+$/.test(text);
}

const UUID = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}";

export const isUuid = (text: string) => new RegExp(`^${UUID}$`, "i").test(text);

/** The parts of a text, of which each uuid is one. */
export const splitAtUuids = (text: string) => text.split(new RegExp(`(${UUID})`));

export const namesJob = (text: string) => isJobId(text) || isUuid(text);

/** Jobs per second in the first unit that makes them at least one: `20` -> `20/s`, `0.5` -> `30/min`. */
export function rateText(per_second: number): string {
  const units = [["s", 1], ["min", 60], ["h", 3600]] as const;
  const rounded = (seconds: number) => Number((per_second * seconds).toPrecision(4));
  const [unit, seconds] = units.find(([, seconds]) => rounded(seconds) >= 1) ?? units[2];
  return `${rounded(seconds).toLocaleString("en-US", { maximumSignificantDigits: 4 })}/${unit}`;
}
