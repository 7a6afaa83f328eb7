/** The settings of a topic or a group, each with the dialog that changes it. */

import { useSignal } from "@preact/signals";
import { words } from "../api/client";
import type { GroupSetting, TopicSetting } from "../api/types";
import { Button, Field } from "./controls";
import { Dialog } from "./dialog";
import { Badge } from "./page";
import { say } from "./toast";

type Setting = TopicSetting | GroupSetting;

/** A limit such as `queue.rate.limit:emails` has no default: without it, the limit of the group applies. */
const isOfQueue = (name: string) => name.includes(":");

interface ListProps {
  settings: readonly Setting[];
  /** What a value is called that has not been set. */
  fallback: string;
  mayChange: boolean;
  /** Null resets the setting. */
  save: (name: string, value: string | null) => Promise<unknown>;
  onChange: () => void;
}

export function SettingList({ settings, fallback, mayChange, save, onChange }: ListProps) {
  const editing = useSignal<Setting | null>(null);
  const change = async (name: string, value: string | null) => {
    await save(name, value);
    const reset = isOfQueue(name) ? "removed" : `reset to the ${fallback}`;
    say(value === null ? `${name} was ${reset}` : `${name} is ${value} now`);
    onChange();
  };
  return (
    <>
      <ul class="settings">
        {settings.map((setting) => (
          <li key={setting.name} class="setting">
            <div class="setting-name">
              <h2 class="mono">{setting.name}</h2>
              <p>{setting.meaning}</p>
            </div>
            <div class="setting-value">
              <b class="mono">{setting.value}</b>
              {setting.source === "default" ? <span>{fallback}</span> : <Badge tone="accent">set for this {isOfQueue(setting.name) ? "queue" : setting.source}</Badge>}
            </div>
            <div class="setting-ways setting-actions">
              {mayChange && <Button onClick={() => (editing.value = setting)}>Change</Button>}
            </div>
          </li>
        ))}
      </ul>
      {editing.value && (
        <EditSetting setting={editing.value} change={change} onClose={() => (editing.value = null)} />
      )}
    </>
  );
}

interface EditProps {
  setting: Setting;
  change: (name: string, value: string | null) => Promise<void>;
  onClose: () => void;
}

function EditSetting({ setting, change, onClose }: EditProps) {
  const value = useSignal(setting.value);
  const error = useSignal<string | null>(null);
  const apply = async (text: string | null) => {
    try {
      await change(setting.name, text);
      onClose();
    } catch (failure) {
      error.value = words(failure);
    }
  };
  return (
    <Dialog
      title={setting.name}
      onClose={onClose}
      onSubmit={() => void apply(value.value.trim())}
      actions={
        <>
          {setting.source !== "default" && <Button onClick={() => void apply(null)}>{isOfQueue(setting.name) ? "Remove" : "Reset to default"}</Button>}
          <Button look="primary" type="submit" disabled={value.value.trim() === ""}>
            Change
          </Button>
        </>
      }
    >
      <Field label="Value" hint={setting.meaning} error={error.value}>
        {(attributes) => (
          <input
            {...attributes}
            class="input mono"
            data-first
            autocomplete="off"
            spellcheck={false}
            value={value.value}
            onInput={(event) => (value.value = event.currentTarget.value)}
          />
        )}
      </Field>
    </Dialog>
  );
}
