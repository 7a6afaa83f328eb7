import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useId } from "preact/hooks";
import { useChangedAmount } from "./changed-amount";
import { FormDialog } from "./form-dialog";

interface Props {
  /** What is deleted, as in "topic". */
  what: string;
  /** What has to be typed. */
  name: string;
  /** How much goes with it, if that can change while the dialog is open. */
  amount?: string | null;
  remove: (name: string) => Promise<unknown>;
  /** Said when it is gone. */
  done: string;
  onDeleted: () => void;
  /** Names all that goes. */
  children: ComponentChildren;
  onClose: () => void;
}

/** Asks for the name of what is to be deleted, deletes it, and says so. */
export function DeleteDialog({ what, name, amount = null, remove, done, onDeleted, children, onClose }: Props) {
  const text = useSignal("");
  const id = useId();
  const changed = useChangedAmount(amount);
  return (
    <FormDialog
      title={`Delete the ${what}?`}
      action={`Delete ${what}`}
      danger
      disabled={text.value === "" || changed.needsConsent}
      missing={text.value !== "" && text.value !== name && "The name does not match yet."}
      submit={() => remove(name)}
      done={done}
      isUnrepeatable
      onDone={onDeleted}
      onClose={onClose}
    >
      {children}
      {changed.notice}
      <div class="field">
        <label for={id}>
          Type <strong class="mono">{name}</strong> to confirm
        </label>
        <input id={id} class="input mono" data-first autocomplete="off" spellcheck={false} value={text.value} onInput={(event) => (text.value = event.currentTarget.value)} />
      </div>
    </FormDialog>
  );
}
