/** The message of a job or a schedule in short: its priority, and its task with the arguments or else its value. */

import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import type { Message } from "../../api/types";
import { headerOf, priorityOf } from "../../logic/jobs";
import { excerpt } from "../../logic/payload";
import { taskOf } from "../../logic/tasks";
import { Badge } from "../../ui/page";
import { TaskName } from "../../ui/task-name";
import { Value } from "../topic/message-list";
import { Marked } from "../topic/payload-view";

const LINE_LENGTH = 300;
const DIALOG_LENGTH = 2000;

/** For a row of a list. */
export function Summary({ message, isTask, search = "" }: { message: Message; isTask?: boolean; search?: string }) {
  const task = useMemo(() => taskOf(message, isTask), [message.value, headerOf(message, "celery")]);
  const priority = priorityOf(message);
  const badge = priority !== 0 && <Badge tone={priority > 0 ? "accent" : "plain"}>priority {priority}</Badge>;
  const value = <Value record={message} search={search} />;
  return (
    <div class="job-summary">
      {task === null ? (
        <div>{value}</div>
      ) : (
        <div class="task">
          <b>
            <TaskName>
              <Marked text={task.name.slice(0, LINE_LENGTH)} found={search} />
            </TaskName>
          </b>{" "}
          <span>{task.arguments === null ? value : <Marked text={excerpt(task.arguments, search, LINE_LENGTH)} found={search} />}</span>
        </div>
      )}
      {badge}
    </div>
  );
}

/** For a dialog, which leaves out the empty facts. */
export function summaryFacts(message: Message, isTask = false, uuid: string | null = null): [string, ComponentChildren][] {
  const task = taskOf(message, isTask);
  const text = task?.arguments ?? "";
  const shown = text.length > DIALOG_LENGTH ? `${text.slice(0, DIALOG_LENGTH)}…` : text;
  return [
    ["Task", task?.name],
    ["Arguments", shown && <span class="mono">{shown}</span>],
    uuid ? ["UUID", <span class="mono">{uuid}</span>] : ["Task id", task?.id],
    ["Priority", priorityOf(message)],
  ];
}
