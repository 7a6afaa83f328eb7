/** Users: who there is, new ones, their passwords, and their end. */

import { useSignal } from "@preact/signals";
import { changePassword, createUser, deleteUser, getUsers, type User } from "../../api/access";
import { timestamp } from "../../logic/format";
import { useResource } from "../../resource";
import { link } from "../../router";
import { mayCluster } from "../../session";
import { Button, SearchBox, TextField } from "../../ui/controls";
import { DeleteDialog } from "../../ui/delete-dialog";
import { FormDialog } from "../../ui/form-dialog";
import { Grid, type Column } from "../../ui/grid";
import { Badge, Empty, Problem, Waiting } from "../../ui/page";

const COLUMNS: Column<User>[] = [
  {
    title: "User",
    name: "name",
    cell: ({ user, superuser }) => (
      <>
        <span class="name">{user}</span>
        {superuser && <Badge tone="accent">superuser</Badge>}
      </>
    ),
  },
  { title: "Login mechanisms", name: "mechanisms", cell: ({ mechanisms }) => mechanisms.join(", ") },
  { title: "Created", name: "created", end: true, cell: ({ created_ms }) => timestamp(created_ms).slice(0, 16) },
];

type Asking = { kind: "create" } | { kind: "change" | "delete"; user: string };

export function Users() {
  const { data, error, reload } = useResource("users", getUsers);
  const search = useSignal("");
  const asking = useSignal<Asking | null>(null);
  const mayChange = mayCluster("alter");
  const close = () => (asking.value = null);
  const wanted = search.value.trim().toLowerCase();
  const users = data.value?.filter(({ user }) => user.toLowerCase().includes(wanted));
  return (
    <>
      <div class="toolbar">
        <SearchBox label="Search users" value={search.value} onInput={(value) => (search.value = value)} />
        {mayChange && (
          <Button icon="plus" onClick={() => (asking.value = { kind: "create" })}>
            Add user
          </Button>
        )}
      </div>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {!users && error.value === null && <Waiting />}
      {users?.length === 0 && <Empty icon="user" title={wanted ? "No matching users." : "No users yet"} />}
      {users && users.length > 0 && (
        <Grid
          name="users"
          label="Users"
          columns={COLUMNS}
          rows={users}
          keyOf={({ user }) => user}
          onOpen={mayChange ? ({ user }) => (asking.value = { kind: "change", user }) : undefined}
        />
      )}
      {asking.value?.kind === "create" && <CreateUser onDone={reload} onClose={close} />}
      {asking.value?.kind === "change" && (
        <ChangeUser name={asking.value.user} onDelete={(user) => (asking.value = { kind: "delete", user })} onClose={close} />
      )}
      {asking.value?.kind === "delete" && <DeleteUser name={asking.value.user} onDone={reload} onClose={close} />}
    </>
  );
}

interface AskingProps {
  onDone: () => void;
  onClose: () => void;
}

function CreateUser(props: AskingProps) {
  const user = useSignal("");
  const password = useSignal("");
  const superuser = useSignal(false);
  return (
    <FormDialog
      {...props}
      title="Add a user"
      action="Add"
      missing={user.value === "" ? "Enter a name." : password.value === "" && "Enter a password."}
      submit={() => createUser({ user: user.value, password: password.value, superuser: superuser.value })}
      done={`User ${user} added`}
    >
      <TextField label="Name" value={user.value} onInput={(value) => (user.value = value)} isFirst />
      <TextField label="Password" hint="At least 8 characters" value={password.value} onInput={(value) => (password.value = value)} attributes={PASSWORD} />
      <label class="check">
        <input type="checkbox" checked={superuser.value} onChange={(event) => (superuser.value = event.currentTarget.checked)} />
        Superuser: may do everything, without any rule
      </label>
    </FormDialog>
  );
}

const PASSWORD = { type: "password", autocomplete: "new-password" } as const;

interface ChangeProps {
  name: string;
  onDelete?: (user: string) => void;
  onClose: () => void;
}

/** Also for one's own password, which everybody may change. */
export function ChangeUser({ name, onDelete, onClose }: ChangeProps) {
  const password = useSignal("");
  return (
    <FormDialog
      title={name}
      action="Change password"
      missing={password.value === "" && "Enter a password."}
      submit={() => changePassword(name, password.value)}
      done={`Password of ${name} changed`}
      onDone={() => undefined}
      onClose={onClose}
      instead={onDelete && <Button onClick={() => onDelete(name)}>Delete user…</Button>}
    >
      {onDelete && (
        <p>
          What this user may do is in the <a href={link("access", "rules")}>rules</a>.
        </p>
      )}
      <TextField label="New password" hint="At least 8 characters" isFirst value={password.value} onInput={(value) => (password.value = value)} attributes={PASSWORD} />
      <p class="quiet">The user is logged out of the console. Open connections are not closed.</p>
    </FormDialog>
  );
}

function DeleteUser({ name, onDone, onClose }: AskingProps & { name: string }) {
  return (
    <DeleteDialog what="user" name={name} remove={deleteUser} done={`User ${name} deleted`} onDeleted={onDone} onClose={onClose}>
      <p>The user's tokens are revoked, and its open connections lose access immediately. Its rules and quota are kept.</p>
    </DeleteDialog>
  );
}
