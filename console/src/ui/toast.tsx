/** A short word about what was done, read out by screen readers and gone after a while. */

import { signal } from "@preact/signals";
import { Icon } from "./icon";

const SHOWN_MS = 4000;
/** A long message stays until it can have been read. */
const MS_PER_LETTER = 80;

const toast = signal<{ message: string; icon: "check" | "warning" } | null>(null);
let timer: ReturnType<typeof setTimeout> | undefined;

function show(message: string, icon: "check" | "warning"): void {
  toast.value = { message, icon };
  clearTimeout(timer);
  timer = setTimeout(() => (toast.value = null), Math.max(SHOWN_MS, message.length * MS_PER_LETTER));
}

/** Report a success. */
export const say = (message: string) => show(message, "check");

/** Report an error, or an action that has not done all that was asked. */
export const warn = (message: string) => show(message, "warning");

export function Toast() {
  const shown = toast.value;
  return (
    <div class="toast-place" role="status" aria-live="polite">
      {shown && (
        <p class={`toast toast-${shown.icon}`}>
          <Icon name={shown.icon} />
          {shown.message}
        </p>
      )}
    </div>
  );
}
