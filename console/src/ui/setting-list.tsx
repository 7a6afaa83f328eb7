/** The settings of a topic or a group, each with the dialog that changes it. */

import { useSignal } from "@preact/signals";
import type { GroupSetting, TopicSetting } from "../api/types";
import type { Forecast, Loss, SettingChange } from "../logic/losses";
import { quantityProblem } from "../logic/quantities";
import { ConfirmChange } from "./confirm-change";
import { Button, TextField } from "./controls";
import { FormDialog } from "./form-dialog";
import { Badge } from "./page";

type Setting = TopicSetting | GroupSetting;

/** A limit such as `queue.rate.limit:emails` has no default: without it, the limit of the group applies. */
const isOfQueue = (name: string) => name.includes(":");

interface ListProps {
  settings: readonly Setting[];
  /** What a value is called that has not been set. */
  fallback: string;
  mayChange: boolean;
  /** What a change would delete, or null. The user is then asked first. */
  lossOf: (change: SettingChange) => Loss | null;
  /** What such a change would delete at once, if the broker can tell that. */
  forecastOf?: (change: SettingChange, signal: AbortSignal) => Promise<Forecast | null>;
  /** Null resets the setting. */
  save: (name: string, value: string | null) => Promise<unknown>;
  onChange: () => void;
}

export function SettingList(props: ListProps) {
  const { settings, fallback, mayChange } = props;
  const editing = useSignal<string | null>(null);
  const edited = settings.find(({ name }) => name === editing.value);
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
              {mayChange && <Button onClick={() => (editing.value = setting.name)}>Change</Button>}
            </div>
          </li>
        ))}
      </ul>
      {edited && <EditSetting {...props} setting={edited} onClose={() => (editing.value = null)} />}
    </>
  );
}

/** The broker shows some sizes as a number of bytes, which the field would refuse. */
const withUnit = ({ name, value }: Setting) => (name.endsWith(".bytes") && /^[1-9]\d*$/.test(value) ? `${value}B` : value);

function EditSetting({ setting, fallback, lossOf, forecastOf, save, onChange, onClose }: ListProps & { setting: Setting; onClose: () => void }) {
  const { name } = setting;
  const text = useSignal(withUnit(setting));
  /** The value, or null for a reset, about which the dialog asks. */
  const asking = useSignal<{ value: string | null } | null>(null);
  const changeTo = (value: string | null) => ({ name, before: setting.value, after: value ?? setting.default ?? setting.value });
  const apply = async (value: string | null) => {
    await save(name, value);
    return value === null ? `${name} was ${isOfQueue(name) ? "removed" : `reset to the ${fallback}`}` : `${name} is ${value} now`;
  };
  const reset = isOfQueue(name) ? "Remove" : "Reset to default";

  if (asking.value) {
    const { value } = asking.value;
    const after = value ?? (isOfQueue(name) ? "the limit of the group" : `the ${fallback}${setting.default ? `, ${setting.default}` : ""}`);
    const change = changeTo(value);
    return (
      <ConfirmChange
        name={name}
        summary={`From ${setting.value} to ${after}.`}
        action={value === null ? reset : "Change"}
        loss={lossOf(change)}
        forecast={async (signal) => (await forecastOf?.(change, signal)) ?? null}
        submit={() => apply(value)}
        onDone={onChange}
        onClose={onClose}
      />
    );
  }

  const value = text.value.trim();
  const problem = quantityProblem(name, value);
  const submit = async () => {
    if (lossOf(changeTo(value)) === null) return apply(value);
    asking.value = { value };
    return null;
  };
  return (
    <FormDialog
      title={name}
      action="Change"
      disabled={problem !== null}
      missing={value === "" && "Enter a value."}
      submit={submit}
      done={(report) => report}
      onDone={onChange}
      onClose={onClose}
      instead={setting.source !== "default" && <Button onClick={() => (asking.value = { value: null })}>{reset}…</Button>}
    >
      <TextField label="Value" hint={setting.meaning} error={problem} isFirst value={text.value} onInput={(typed) => (text.value = typed)} attributes={{ class: "input mono" }} />
    </FormDialog>
  );
}
