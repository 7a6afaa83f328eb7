/** Quotas: how many bytes a second each user may produce and read. */

import { useSignal } from "@preact/signals";
import { getQuotas, setQuota, type Rates } from "../../api/access";
import { bytes } from "../../logic/format";
import { parseSize, sizeText } from "../../logic/quantities";
import { useResource } from "../../resource";
import { mayCluster } from "../../session";
import { Button, TextField } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Grid, type Column } from "../../ui/grid";
import { Problem, Waiting } from "../../ui/page";

/** That of a user, or with null of everybody who has none. */
interface Quota extends Rates {
  user: string | null;
}

const NONE: Rates = { produce: null, fetch: null };
const COLUMNS: Column<Quota>[] = [
  { title: "User", name: "name", cell: ({ user }) => (user === null ? <i>everybody else</i> : <span class="name">{user}</span>) },
  { title: "Produces", name: "produce", end: true, cell: ({ produce }) => <Rate rate={produce} /> },
  { title: "Reads", name: "fetch", end: true, cell: ({ fetch }) => <Rate rate={fetch} /> },
];

function Rate({ rate }: { rate: number | null }) {
  return rate === null ? <span class="none">default</span> : <>{bytes(rate)}/s</>;
}

export function Quotas() {
  const { data, error, reload } = useResource("quotas", getQuotas);
  const editing = useSignal<Partial<Quota> | null>(null);
  const mayChange = mayCluster("alter_configs");
  const quotas = data.value;
  return (
    <>
      <div class="toolbar">
        <p class="quiet toolbar-text">Bytes per second, shared by all connections of a user.</p>
        {mayChange && (
          <Button icon="plus" onClick={() => (editing.value = NONE)}>
            Add quota
          </Button>
        )}
      </div>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {!quotas && error.value === null && <Waiting />}
      {quotas && (
        <Grid
          name="quotas"
          label="Quotas"
          columns={COLUMNS}
          rows={[...quotas.users, { user: null, ...quotas.default }]}
          keyOf={({ user }) => (user === null ? "" : `user ${user}`)}
          onOpen={mayChange ? (quota) => (editing.value = quota) : undefined}
        />
      )}
      {editing.value && <EditQuota quota={editing.value} onDone={reload} onClose={() => (editing.value = null)} />}
    </>
  );
}

interface EditProps {
  /** Without a user it is a new one. */
  quota: Partial<Quota>;
  onDone: () => void;
  onClose: () => void;
}

function EditQuota({ quota, ...props }: EditProps) {
  const isNew = quota.user === undefined;
  const user = useSignal(quota.user ?? "");
  const produce = useSignal(textOf(quota.produce));
  const fetch = useSignal(textOf(quota.fetch));
  const name = quota.user === null ? "everybody else" : user.value;
  const rates = { produce: parseSize(produce.value), fetch: parseSize(fetch.value) };
  const isEmpty = produce.value.trim() === "" && fetch.value.trim() === "";
  const submit = async () => {
    const exists = isNew && (await getQuotas()).users.some((each) => each.user === name);
    if (exists) throw new Error(`${name} already has a quota. To change that quota, click it in the list.`);
    await setQuota(quota.user === null ? null : name, rates);
  };
  return (
    <FormDialog
      {...props}
      title={isNew ? "Add a quota" : `Quota of ${name}`}
      action={isNew ? "Add" : isEmpty ? "Remove the quota" : "Change"}
      disabled={isWrong(produce.value) || isWrong(fetch.value)}
      missing={name === "" ? "Enter a user." : isNew && isEmpty && "Enter at least one rate."}
      submit={submit}
      done={`Quota of ${name} ${isNew ? "added" : isEmpty ? "removed" : "changed"}`}
    >
      {isNew && <TextField label="User" hint="Clients that did not log in are ANONYMOUS" value={user.value} onInput={(value) => (user.value = value)} isFirst />}
      <div class="fields">
        <TextField
          label="Produce rate per second"
          hint="Such as 10MiB; the default if left empty"
          error={isWrong(produce.value) ? "Use a size with a unit, such as 10MiB." : null}
          value={produce.value} onInput={(value) => (produce.value = value)}
          isFirst={!isNew}
        />
        <TextField
          label="Read rate per second"
          hint="The default if left empty"
          error={isWrong(fetch.value) ? "Use a size with a unit, such as 10MiB." : null}
          value={fetch.value} onInput={(value) => (fetch.value = value)}
        />
      </div>
    </FormDialog>
  );
}

function textOf(rate: number | null | undefined): string {
  return rate === null || rate === undefined ? "" : sizeText(rate);
}

function isWrong(text: string): boolean {
  return text.trim() !== "" && parseSize(text) === null;
}
