/** The question before a setting is reset, or changed so that the broker deletes something. */

import { listed } from "../logic/format";
import type { Forecast, Loss } from "../logic/losses";
import { useResource } from "../resource";
import { mayMissSome } from "../session";
import { useChangedAmount } from "./changed-amount";
import { FormDialog } from "./form-dialog";
import { Notice } from "./page";

const REFRESH_MS = 5000;

interface Props {
  name: string;
  /** Such as `From 30d to 7d.` */
  summary: string;
  /** What the button says if nothing is deleted at once. */
  action: string;
  loss: Loss | null;
  /** Without a forecast, or if it fails, the dialog gives the upper bound of `loss`. */
  forecast: (signal: AbortSignal) => Promise<Forecast | null>;
  /** Returns the report. */
  submit: () => Promise<string>;
  onDone: () => void;
  onClose: () => void;
}

export function ConfirmChange({ name, summary, action, loss, forecast, ...props }: Props) {
  const { data, error } = useResource(name, async (signal) => ({ found: loss && (await forecast(signal)) }), REFRESH_MS);
  const isCounting = loss !== null && data.value === null && error.value === null;
  const found = error.value === null ? (data.value?.found ?? null) : null;
  const amount = loss === null || isCounting ? null : found ? (found.amount ?? "nothing") : loss.amount;
  const changed = useChangedAmount(amount);
  const deletes = loss !== null && found?.amount !== null;
  return (
    <FormDialog
      {...props}
      title={`Change ${name}?`}
      action={deletes ? "Change and delete" : action}
      danger={deletes}
      disabled={changed.needsConsent}
      missing={isCounting && "Counting…"}
      done={(report) => report}
    >
      <p>{summary}</p>
      {loss && !isCounting && (
        <Notice tone={deletes ? "warn" : "plain"}>
          {loss.effect} {deletes ? `That ${found ? "is" : "may be"} ${amount}. This cannot be undone.` : "At present there are none."}
        </Notice>
      )}
      {found?.amount && <Unread groups={found.unread} />}
      {changed.notice}
    </FormDialog>
  );
}

function Unread({ groups }: { groups: Forecast["unread"] }) {
  if (groups === null) return <Notice tone="warn">The broker could not say which groups have not read them.</Notice>;
  return (
    <>
      {groups.length > 0 && <Notice tone="warn">Not all of them have been read: {listed(groups)}.</Notice>}
      {mayMissSome() && <p class="quiet">Only the groups that you may see were checked.</p>}
    </>
  );
}
