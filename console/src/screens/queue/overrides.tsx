/** The limits whose numbers an operator has overridden, and the dialog that does so. */

import { useSignal } from "@preact/signals";
import { getOverrides, type Override, setOverride } from "../../api/queues";
import { useResource } from "../../resource";
import { Button, TextField } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";

const REFRESH_MS = 10_000;

const isSet = (override: Override) => override.max_in_progress !== null || override.rate !== null;

export function numbersText({ max_in_progress, rate }: Override): string {
  return [max_in_progress && `${max_in_progress} at once`, rate && `${rate} per second`].filter(Boolean).join(" and ");
}

interface OverridesProps {
  group: string;
  /** The limits for which jobs wait. */
  busy: string[];
  mayChange: boolean;
  onChange: () => void;
}

export function Overrides({ group, busy, mayChange, onChange }: OverridesProps) {
  const { data, reload } = useResource(group, (signal) => getOverrides(group, signal), REFRESH_MS);
  const editing = useSignal<Override | null>(null);
  if (data.value === null) return null;
  const overrides = data.value;
  const others = [...new Set(busy)].filter((limit) => !overrides.some((one) => one.limit === limit));
  const limits = [...overrides, ...others.map((limit) => ({ limit, max_in_progress: null, rate: null }))];
  const onDone = () => {
    reload();
    onChange();
  };
  return (
    <>
      {limits.map((one) => (
        <p key={one.limit} class="limit-override">
          <span>
            Limit <b>{one.limit}</b>: {isSet(one) ? `overridden with ${numbersText(one)}` : "each job has its own numbers"}
          </span>
          {mayChange && (
            <Button label={`Override the limit ${one.limit}`} onClick={() => (editing.value = one)}>
              Override…
            </Button>
          )}
        </p>
      ))}
      {editing.value && <OverrideDialog group={group} override={editing.value} onDone={onDone} onClose={() => (editing.value = null)} />}
    </>
  );
}

const numberIn = (text: string) => (text.trim() === "" ? null : Number(text));

function OverrideDialog({ group, override, onDone, onClose }: { group: string; override: Override; onDone: () => void; onClose: () => void }) {
  const places = useSignal(String(override.max_in_progress ?? ""));
  const rate = useSignal(String(override.rate ?? ""));
  const wanted = { limit: override.limit, max_in_progress: numberIn(places.value), rate: numberIn(rate.value) };
  const areNumbers = [wanted.max_in_progress, wanted.rate].every((number) => number === null || Number.isFinite(number));
  const clears = isSet(override) && !isSet(wanted);
  const hint = "Leave it empty to let each job use its own number.";
  return (
    <FormDialog
      title={`Override the limit ${override.limit}`}
      action={clears ? "Clear the override" : "Set the override"}
      missing={areNumbers ? !(clears || isSet(wanted)) && "Enter at least one number." : "Use numbers, such as 5 or 0.5."}
      submit={() => setOverride(group, wanted)}
      done={clears ? "Override cleared" : "Override set"}
      onDone={onDone}
      onClose={onClose}
    >
      <p>The numbers apply to each key of the limit, in all queues. They apply at once, also to waiting jobs, until you clear them.</p>
      <TextField label="Jobs at once" hint={hint} isFirst value={places.value} onInput={(text) => (places.value = text)} attributes={{ inputMode: "numeric" }} />
      <TextField label="Jobs per second" hint={hint} value={rate.value} onInput={(text) => (rate.value = text)} attributes={{ inputMode: "decimal" }} />
    </FormDialog>
  );
}
