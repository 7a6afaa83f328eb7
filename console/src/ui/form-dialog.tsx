import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { words } from "../api/client";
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
  const run = async () => {
    busy.value = true;
    error.value = null;
    try {
      const result = await submit();
      say(typeof done === "string" ? done : done(result));
      onClose();
      onDone?.();
    } catch (failure) {
      error.value = words(failure);
    }
    busy.value = false;
  };
  return (
    <Dialog
      title={title}
      onClose={onClose}
      onSubmit={() => void (props.disabled || busy.value || run())}
      actions={
        <>
          {props.instead && <div class="dialog-instead">{props.instead}</div>}
          <Button onClick={onClose}>{props.dismiss ?? "Cancel"}</Button>
          <Button look={props.danger ? "danger" : "primary"} type="submit" disabled={props.disabled || busy.value}>
            {action}
          </Button>
        </>
      }
    >
      {props.children}
      {error.value && (
        <p class="notice notice-bad" role="alert">
          {error.value}
        </p>
      )}
    </Dialog>
  );
}
