/** The second question of a retry, for events that later events of their keys have overtaken. */

import { useSignal } from "@preact/signals";
import { words } from "../../api/client";
import { isOvertaken } from "../../api/queues";
import { Notice } from "../../ui/page";

/** `refusal` has the broker's words, if it has already refused this retry. */
export function useOutOfOrder(refusal: string | null = null) {
  const reason = useSignal(refusal);
  const isAsking = reason.value !== null;
  return {
    /** Replaces the title and the button of the dialog while it asks. */
    question: isAsking ? { title: "Retry out of order?", action: "Retry out of order", danger: true } : {},
    notice: isAsking && (
      <Notice tone="warn">
        <p role="alert">{reason.value}</p>
        <p>If you retry now, an old event may undo what the later events have done.</p>
      </Notice>
    ),
    /** The result of `request`, or null if the dialog has to ask first. */
    send: async <T,>(request: (consent: { out_of_order?: true }) => Promise<T>): Promise<T | null> => {
      try {
        return await request(isAsking ? { out_of_order: true } : {});
      } catch (error) {
        if (!isOvertaken(error)) throw error;
        reason.value = words(error);
        return null;
      }
    },
    /** The answer does not hold for other jobs. */
    forget: () => (reason.value = null),
  };
}
