import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { isOutcomeUnknown, words } from "../api/client";
import { Button } from "./controls";
import { Dialog } from "./dialog";
import { say } from "./toast";

interface Props<T> {
  title: string;
  /** What the button says. */
  action: string;
  /** What the button says that does nothing, where "Cancel" would be ambiguous. */
  dismiss?: string;
  danger?: boolean;
  /** Whether something is still missing. */
  disabled?: boolean;
  /** Its error stays in the dialog, in words. */
  submit: () => Promise<T>;
  /** Said when it is done. */
  done: string | ((result: T) => string);
  /** For an action that must not be repeated blindly: the advice if it may have happened. The button is then disabled. */
  ifUnknown?: string;
  onDone?: () => void;
  onClose: () => void;
  /** Another thing that can be done instead. */
  instead?: ComponentChildren;
  children: ComponentChildren;
}

/** Asks for something, does it, and says so. */
export function FormDialog<T>(props: Props<T>) {
  const { title, action, submit, done, onDone, onClose } = props;
  const error = useSignal<string | null>(null);
  const busy = useSignal(false);
  const mayHaveHappened = useSignal(false);
  const disabled = props.disabled || busy.value || mayHaveHappened.value;
  const run = async () => {
    busy.value = true;
    error.value = null;
    try {
      const result = await submit();
      say(typeof done === "string" ? done : done(result));
      onClose();
      onDone?.();
    } catch (failure) {
      mayHaveHappened.value = props.ifUnknown !== undefined && isOutcomeUnknown(failure);
      error.value = words(failure);
    }
    busy.value = false;
  };
  return (
    <Dialog
      title={title}
      onClose={onClose}
      onSubmit={() => void (disabled || run())}
      actions={
        <>
          {props.instead && <div class="dialog-instead">{props.instead}</div>}
          <Button onClick={onClose}>{mayHaveHappened.value ? "Close" : (props.dismiss ?? "Cancel")}</Button>
          <Button look={props.danger ? "danger" : "primary"} type="submit" disabled={disabled}>
            {action}
          </Button>
        </>
      }
    >
      {props.children}
      {error.value && (
        <p class="notice notice-bad" role="alert">
          {error.value}
          {mayHaveHappened.value && ` ${props.ifUnknown}`}
        </p>
      )}
    </Dialog>
  );
}
