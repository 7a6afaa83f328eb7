/** The buttons that pause and resume a queue and set its rate limit. */

import { useSignal } from "@preact/signals";
import { words } from "../../api/client";
import { changeGroupSetting, setPaused } from "../../api/queues";
import type { Queue } from "../../api/types";
import { go, link } from "../../router";
import { Button, TextField } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Menu } from "../../ui/menu";
import { say } from "../../ui/toast";

const RATE_LIMIT = "queue.rate.limit";

interface ControlsProps {
  queue: Queue;
  /** What the user may do with the queue's group. */
  operations: readonly string[];
  onChange: () => void;
}

export function QueueControls({ queue, operations, onChange }: ControlsProps) {
  const limiting = useSignal(false);
  const items = [
    ...(operations.includes("alter_configs") ? [{ title: "Rate limit…", onChoose: () => (limiting.value = true) }] : []),
    ...(operations.includes("describe_configs") ? [{ title: "Group settings", onChoose: () => go(link("groups", queue.group, "settings")) }] : []),
  ];
  const toggle = async () => {
    try {
      await setPaused(queue, !queue.paused);
      say(queue.paused ? "Queue resumed" : "Queue paused");
    } catch (failure) {
      say(words(failure));
    }
    onChange();
  };
  return (
    <>
      {items.length > 0 && <Menu label="More actions" items={items} />}
      {operations.includes("read") && (
        <Button icon={queue.paused ? "play" : "pause"} look={queue.paused ? "primary" : "plain"} onClick={() => void toggle()}>
          {queue.paused ? "Resume" : "Pause"}
        </Button>
      )}
      {limiting.value && <RateLimit queue={queue} onDone={onChange} onClose={() => (limiting.value = false)} />}
    </>
  );
}

function RateLimit({ queue, onDone, onClose }: { queue: Queue; onDone: () => void; onClose: () => void }) {
  const text = useSignal(String(queue.rate_limit ?? ""));
  const limit = text.value.trim() || null;
  const removes = limit === null && queue.rate_limit !== null;
  return (
    <FormDialog
      title="Rate limit"
      action={removes ? "Remove the limit" : "Set the limit"}
      disabled={limit === null && !removes}
      submit={() => changeGroupSetting(queue.group, RATE_LIMIT, limit)}
      done={removes ? "Rate limit removed" : "Rate limit set"}
      onDone={onDone}
      onClose={onClose}
    >
      <p>
        Limits how many jobs start per second, across all workers. It applies to each queue of the group <b>{queue.group}</b>.
      </p>
      <TextField
        label="Jobs per second"
        hint="0.5 starts one job every two seconds. Leave it empty for no limit."
        isFirst
        value={text.value}
        onInput={(value) => (text.value = value)}
        attributes={{ inputMode: "decimal" }}
      />
    </FormDialog>
  );
}
