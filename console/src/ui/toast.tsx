/** A short word about what was done, read out by screen readers and gone after a while. */

import { signal } from "@preact/signals";
import { Icon } from "./icon";

const SHOWN_MS = 4000;
/** A long message stays until it can have been read. */
const MS_PER_LETTER = 80;

const toast = signal("");
let timer: ReturnType<typeof setTimeout> | undefined;

export function say(message: string): void {
  toast.value = message;
  clearTimeout(timer);
  timer = setTimeout(() => (toast.value = ""), Math.max(SHOWN_MS, message.length * MS_PER_LETTER));
}

export function Toast() {
  return (
    <div class="toast-place" role="status" aria-live="polite">
      {toast.value && (
        <p class="toast">
          <Icon name="check" />
          {toast.value}
        </p>
      )}
    </div>
  );
}
