/** The outboxes of an application: their backlogs, whether a worker relays them, and the rows that the broker refuses. */

import { useSignal } from "@preact/signals";
import { cancelRows, forgetOutbox } from "../../api/application";
import type { Outbox, RefusedRow } from "../../api/outboxes";
import { compact, duration, plural } from "../../logic/format";
import { Button } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Notice } from "../../ui/page";

const SHOWN_FIRST = 5;

/** The rows of all outboxes, in a few words. Only a relay can count them. */
export function outboxCount(outboxes: Outbox[]): string {
  if (outboxes.some(({ backlog }) => backlog === null)) return "outbox without relay";
  return `${compact(outboxes.reduce((sum, { backlog, refused }) => sum + (backlog ?? 0) + refused, 0))} in outbox`;
}

interface Props {
  outbox: Outbox;
  onChange: () => void;
}

export function OutboxSection({ outbox, onChange }: Props) {
  const isForgetting = useSignal(false);
  return (
    <section class="task-section" aria-label={`Outbox ${outbox.name}`}>
      <header>
        <h2>Outbox {outbox.name}</h2>
        <span class="quiet">{backlogOf(outbox)}</span>
        {outbox.lacks_relay && outbox.error === null && (
          <div class="actions">
            <Button onClick={() => (isForgetting.value = true)}>Forget outbox…</Button>
          </div>
        )}
      </header>
      {outbox.lacks_relay && (
        <Notice tone="bad">
          No worker has relayed this outbox for {duration(outbox.unattended_ms)}, so new jobs and events stay in the database.{" "}
          {outbox.error === null ? `Start a worker of ${outbox.group}, or look at its log.` : `A worker is running, but fails with ${outbox.error}`}
        </Notice>
      )}
      {outbox.unrelayed_topic && (
        <Notice tone="bad">The table also has old rows for {outbox.unrelayed_topic} that no relay moves. Start a worker of their application.</Notice>
      )}
      {outbox.refused > 0 && <RefusedRows outbox={outbox} onChange={onChange} />}
      {isForgetting.value && (
        <FormDialog title={`Forget the outbox ${outbox.name}?`} action="Forget outbox" submit={() => forgetOutbox(outbox)} done="Forgot the outbox" onDone={onChange} onClose={() => (isForgetting.value = false)}>
          <p>Do this if it is no longer used. Its alerts end and its rows stay. It is listed again when a worker relays it.</p>
        </FormDialog>
      )}
    </section>
  );
}

function backlogOf({ backlog, oldest_age_ms, unattended_ms }: Outbox): string {
  if (backlog === null) return "backlog unknown";
  const waiting = backlog === 0 ? "no backlog" : `${plural(backlog, "row")} waiting for up to ${duration(oldest_age_ms ?? 0)}`;
  return `${waiting}, as of ${duration(unattended_ms)} ago`;
}

function RefusedRows({ outbox, onChange }: Props) {
  const rows = outbox.refused_rows;
  const showsAll = useSignal(false);
  const cancelling = useSignal<RefusedRow[] | null>(null);
  const chosen = cancelling.value;
  return (
    <div class="panel refused-rows">
      <div>
        <p>
          <b>{plural(outbox.refused, "refused row")}</b>, tried again every 30 seconds.
          {rows.length < outbox.refused && " The list has those of the oldest 100 whose topics you may read."}
        </p>
        {rows.length > 1 && <Button onClick={() => (cancelling.value = rows)}>Cancel {plural(rows.length, "row")}…</Button>}
      </div>
      {(showsAll.value ? rows : rows.slice(0, SHOWN_FIRST)).map((row) => (
        <div key={row.id}>
          <p>
            {row.reason ?? "The next try will tell the reason."}
            <br />
            <span class="quiet">{[row.task, row.topic, row.id].filter(Boolean).join(" · ")}</span>
          </p>
          <Button onClick={() => (cancelling.value = [row])}>Cancel…</Button>
        </div>
      ))}
      {!showsAll.value && rows.length > SHOWN_FIRST && (
        <Button look="quiet" onClick={() => (showsAll.value = true)}>
          Show {rows.length - SHOWN_FIRST} more
        </Button>
      )}
      {chosen && (
        <FormDialog
          title={`Cancel ${plural(chosen.length, "row")}?`}
          action={`Cancel ${plural(chosen.length, "row")}`}
          dismiss="Close"
          danger
          submit={() => cancelRows(outbox, chosen)}
          done={(count) => `Cancelled ${plural(count, "row")}`}
          onDone={onChange}
          onClose={() => (cancelling.value = null)}
        >
          <p>A worker deletes cancelled rows from the database, which takes up to five seconds. This cannot be undone.</p>
        </FormDialog>
      )}
    </div>
  );
}
