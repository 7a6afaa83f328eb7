/** A modal dialog: the browser traps the focus in it, gives it back at the end, and closes it by Escape. */

import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { Button } from "./controls";

interface DialogProps {
  title: string;
  children: ComponentChildren;
  /** Buttons at its foot. */
  actions?: ComponentChildren;
  /** `sheet` fills the height: for content rather than a question. */
  look?: "usual" | "wide" | "sheet";
  /** Whether its action is under way. A click beside the dialog then does nothing. */
  isBusy?: boolean;
  onClose: () => void;
  /** With it the dialog is a form. */
  onSubmit?: () => void;
}

export function Dialog({ title, children, actions, look = "usual", isBusy = false, onClose, onSubmit }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const heading = useId();
  // Before the next key: it is meant for the dialog.
  useLayoutEffect(() => {
    const element = dialog.current!;
    const before = document.activeElement as HTMLElement | null;
    element.showModal();
    element.querySelector<HTMLElement>("[data-first]")?.focus();
    return () => {
      element.close();
      before?.focus(); // a dialog that leaves the page together with its content does not do it by itself
    };
  }, []);
  const Body = onSubmit ? "form" : "div";
  return (
    <dialog
      ref={dialog}
      class={`dialog dialog-${look}`}
      aria-labelledby={heading}
      onCancel={(event) => {
        event.preventDefault();
        onClose();
      }}
      // The second click of a double click on the button that opens the dialog lands beside it.
      onMouseDown={(event) => event.target === dialog.current && event.detail < 2 && !isBusy && onClose()}
    >
      <Body
        class="dialog-body"
        onSubmit={(event: Event) => {
          event.preventDefault();
          onSubmit?.();
        }}
      >
        <header class="dialog-head">
          <h2 id={heading}>{title}</h2>
          <Button icon="close" label="Close" look="quiet" onClick={onClose} />
        </header>
        <div class="dialog-content">{children}</div>
        {actions && <footer class="dialog-foot">{actions}</footer>}
      </Body>
    </dialog>
  );
}
