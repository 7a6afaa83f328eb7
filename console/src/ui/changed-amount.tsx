/** Points out that the amount which a dialog asks about has changed. A click that was meant for the old amount then does nothing. */

import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { Notice } from "./page";

/**
 * `amount` is such as `3 jobs`, or null while it is not known. The dialog disables its button while `needsConsent`.
 *
 * The consent also covers further changes, since the amount in a busy topic never stops changing.
 */
export function useChangedAmount(amount: string | null) {
  const first = useRef<string | null>(null);
  const isAccepted = useSignal(false);
  first.current ??= amount;
  const hasChanged = amount !== null && amount !== first.current;
  return {
    needsConsent: hasChanged && !isAccepted.value,
    notice: hasChanged && (
      <Notice tone="warn">
        <p role="alert">
          While this dialog was open, the amount changed from {first.current} to {amount}.
        </p>
        <label class="check">
          <input type="checkbox" checked={isAccepted.value} onChange={(event) => (isAccepted.value = event.currentTarget.checked)} /> Continue anyway
        </label>
      </Notice>
    ),
    /** Drops the consent, and compares later amounts with `seen`. Null stands for the next amount. */
    restart: (seen: string | null) => {
      first.current = seen;
      isAccepted.value = false;
    },
  };
}
