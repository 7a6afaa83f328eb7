/** A request that changes something. It is sent once, and its failure says what is known to have happened. */

import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { isOutcomeUnknown, words } from "../api/client";
import { reconnects } from "../link";
import { warn } from "./toast";

const MAY_HAVE_HAPPENED = "The change may have been made anyway, so check before you try again.";

/** `ifUnknown` is the advice after a failure that leaves the outcome open, such as a lost answer. */
export function useAction(ifUnknown = MAY_HAVE_HAPPENED) {
  const isBusy = useSignal(false);
  const failure = useSignal<unknown>(null);
  const isShown = useRef(true);
  const describe = (error: unknown) => (isOutcomeUnknown(error) ? `${words(error)} ${ifUnknown}` : words(error));

  useEffect(
    () => () => {
      isShown.current = false;
      if (isOutcomeUnknown(failure.peek())) reconnects.value += 1; // the lists behind a dialog may be out of date
    },
    [],
  );

  /** Does nothing while an earlier call is under way. */
  const run = async (work: () => Promise<unknown>) => {
    if (isBusy.peek()) return;
    isBusy.value = true;
    failure.value = null;
    try {
      await work();
    } catch (error) {
      failure.value = error;
      if (!isShown.current) warn(describe(error));
    }
    isBusy.value = false;
  };

  return {
    run,
    isBusy: isBusy.value,
    failure: failure.value,
    /** The failure in words, or null. */
    problem: failure.value === null ? null : describe(failure.value),
    isUnknown: isOutcomeUnknown(failure.value),
    /** False once the user has closed the dialog or left the page. */
    isShown: () => isShown.current,
  };
}
