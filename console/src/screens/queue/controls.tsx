/** The buttons that pause and resume a queue and set its limits. */

import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { words } from "../../api/client";
import { changeGroupSetting, getGroupSettings, setPaused } from "../../api/queues";
import type { GroupSetting, Queue } from "../../api/types";
import { go, link } from "../../router";
import { useAction } from "../../ui/action";
import { Button, TextField } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Menu } from "../../ui/menu";
import { say, warn } from "../../ui/toast";

/** Settings of a group. With a colon and a topic after its name, each applies to that queue only. */
const LIMITS = [
  {
    setting: "queue.rate.limit",
    title: "Rate limit",
    label: "Jobs per second",
    meaning: "Limits how many jobs of this queue start per second, across all workers. 0.5 starts one job every two seconds.",
  },
  {
    setting: "queue.max.in.progress",
    title: "Concurrency limit",
    label: "Jobs at once",
    meaning: "Limits how many jobs of this queue run at once, across all workers.",
  },
];

interface Editing {
  limit: (typeof LIMITS)[number];
  settings: GroupSetting[];
}

interface ControlsProps {
  queue: Queue;
  /** What the user may do with the queue's group. */
  operations: readonly string[];
  onChange: () => void;
}

export function QueueControls({ queue, operations, onChange }: ControlsProps) {
  const editing = useSignal<Editing | null>(null);
  const edit = async (limit: Editing["limit"]) => {
    try {
      editing.value = { limit, settings: await getGroupSettings(queue.group) };
    } catch (failure) {
      warn(words(failure));
    }
  };
  const items = [
    ...(operations.includes("alter_configs") ? LIMITS.map((limit) => ({ title: `${limit.title}…`, onChoose: () => void edit(limit) })) : []),
    ...(operations.includes("describe_configs") ? [{ title: "Group settings", onChoose: () => go(link("groups", queue.group, "settings")) }] : []),
  ];
  const { run, problem } = useAction();
  useEffect(() => void (problem && warn(problem)), [problem]);
  const toggle = async () => {
    await setPaused(queue, !queue.paused).finally(onChange);
    say(queue.paused ? "Queue resumed" : "Queue paused");
  };
  return (
    <>
      {items.length > 0 && <Menu label="More actions" items={items} />}
      {operations.includes("read") && (
        <Button icon={queue.paused ? "play" : "pause"} look={queue.paused ? "primary" : "plain"} onClick={() => void run(toggle)}>
          {queue.paused ? "Resume" : "Pause"}
        </Button>
      )}
      {editing.value && <LimitDialog {...editing.value} queue={queue} onDone={onChange} onClose={() => (editing.value = null)} />}
    </>
  );
}

function LimitDialog({ limit, settings, queue, onDone, onClose }: Editing & { queue: Queue; onDone: () => void; onClose: () => void }) {
  const name = `${limit.setting}:${queue.topic}`;
  const own = settings.find((setting) => setting.name === name);
  const inherited = settings.find((setting) => setting.name === limit.setting && Number(setting.value) > 0);
  const text = useSignal(own?.value ?? "");
  const value = text.value.trim() || null;
  const removes = value === null && own !== undefined;
  return (
    <FormDialog
      title={limit.title}
      action={removes ? "Remove the limit" : "Set the limit"}
      missing={value === null && !removes && "Enter a number."}
      submit={() => changeGroupSetting(queue.group, name, value)}
      done={`${limit.title} ${removes ? "removed" : "set"}`}
      onDone={onDone}
      onClose={onClose}
    >
      <p>{limit.meaning}</p>
      <TextField
        label={limit.label}
        hint={inherited ? `Leave it empty to use the group's limit of ${inherited.value}.` : "Leave it empty for no limit."}
        isFirst
        value={text.value}
        onInput={(value) => (text.value = value)}
        attributes={{ inputMode: "decimal" }}
      />
    </FormDialog>
  );
}
