import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { Refusal } from "../api/client";
import { duration } from "../logic/format";
import { useAction } from "./action";
import { Button } from "./controls";
import { Dialog } from "./dialog";
import { Failure } from "./failure";
import { say, warn } from "./toast";

/** What is said afterwards. A warning is for an action that has not done all that was asked. */
export type Report = string | { warning: string };

/** The broker's words about a field of the request, if it has refused that field. */
type ErrorOf = (field: string) => string | null;

interface Props<T> {
  title: string;
  look?: "usual" | "wide";
  /** What the button says. */
  action: string;
  /** What the button says that does nothing, where "Cancel" would be ambiguous. */
  dismiss?: string;
  danger?: boolean;
  /** Disables the button for a reason that the dialog's content shows, such as a field's error. */
  disabled?: boolean;
  /** What the user still has to do. It disables the button, and is shown beside it. */
  missing?: string | false;
  /** Its error stays in the dialog, in words. */
  submit: () => Promise<T>;
  /** Null keeps the dialog open, as after a preview. */
  done: string | ((result: T) => Report | null);
  /** The advice if the action may have happened although it has failed. */
  ifUnknown?: string;
  /** Whether a second request would act a second time. The button is then disabled if the first may have happened. */
  isUnrepeatable?: boolean;
  /** How much is done, if the broker reports that. */
  progress?: { done: number; total: number } | null;
  /** The fields that show their own errors. */
  fields?: readonly string[];
  onDone?: () => void;
  onClose: () => void;
  /** Another thing that can be done instead. */
  instead?: ComponentChildren;
  children: ComponentChildren | ((errorOf: ErrorOf) => ComponentChildren);
}

/** Asks for something, does it once, and says so. If the dialog is closed meanwhile, the outcome is still reported. */
export function FormDialog<T>(props: Props<T>) {
  const { title, action, submit, done, onDone, onClose, children } = props;
  const { run, isBusy, failure, problem, isUnknown, isShown } = useAction(props.ifUnknown);
  const disabled = props.disabled || !!props.missing || isBusy || (isUnknown && props.isUnrepeatable);

  const act = async () => {
    const result = await submit();
    const report = typeof done === "string" ? done : done(result);
    if (report === null) return;
    if (typeof report === "string") say(report);
    else warn(report.warning);
    if (isShown()) onClose();
    onDone?.();
  };
  const errorOf: ErrorOf = (field) => (failure instanceof Refusal && failure.field?.includes(field) ? problem : null);

  return (
    <Dialog
      title={title}
      look={props.look ?? "usual"}
      isBusy={isBusy}
      onClose={onClose}
      onSubmit={() => void (disabled || run(act))}
      actions={
        <>
          {isBusy ? <Working progress={props.progress ?? null} /> : props.instead && <div class="dialog-instead">{props.instead}</div>}
          {props.missing && <Missing text={props.missing} />}
          <Button onClick={onClose}>{isBusy || isUnknown ? "Close" : (props.dismiss ?? "Cancel")}</Button>
          <Button look={props.danger ? "danger" : "primary"} type="submit" disabled={disabled}>
            {action}
          </Button>
        </>
      }
    >
      {typeof children === "function" ? children(errorOf) : children}
      {problem && !props.fields?.some(errorOf) && <Failure text={problem} />}
    </Dialog>
  );
}

/** Why the button beside it is disabled. */
export function Missing({ text }: { text: string }) {
  return <p class="result quiet">{text}</p>;
}

/** Shows that a request is under way, from its first second on. */
function Working({ progress }: { progress: { done: number; total: number } | null }) {
  const seconds = useSignal(0);
  useEffect(() => {
    const timer = setInterval(() => (seconds.value += 1), 1000);
    return () => clearInterval(timer);
  }, []);
  if (seconds.value === 0) return null;
  return (
    <p class="result working">
      <progress aria-label="Progress" {...(progress?.total ? { value: progress.done, max: progress.total } : {})} />
      Working for {duration(seconds.value * 1000)}. Closing this dialog does not stop it.
    </p>
  );
}
