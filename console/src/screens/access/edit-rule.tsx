/** The dialog that adds a rule, or puts another in the place of one. It says the rule as a sentence. */

import { useSignal } from "@preact/signals";
import { addRule, removeRule, type AccessRule, type ResourceType } from "../../api/access";
import { words } from "../../api/client";
import { formOf, OPERATIONS, ruleOf, sentenceOf, type RuleForm } from "../../logic/access-rules";
import { Button, Field, Segmented, Select, TextField } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";

const EMPTY: RuleForm = { permission: "allow", user: "", operation: "read", type: "topic", name: "", host: "" };
const TYPES: readonly (readonly [ResourceType, string])[] = [
  ["topic", "Topic"],
  ["group", "Group"],
  ["subject", "Schema subject"],
  ["cluster", "Cluster"],
  ["transactional_id", "Transactional id"],
];

interface EditProps {
  rule: AccessRule | null;
  onDone: () => void;
  onRemove: (rule: AccessRule) => void;
  onClose: () => void;
}

export function EditRule({ rule, onDone, onRemove, onClose }: EditProps) {
  const form = useSignal(rule ? formOf(rule) : EMPTY);
  const change = (part: Partial<RuleForm>) => (form.value = { ...form.value, ...part });
  const { user, type, name } = form.value;
  const complete = user.trim() !== "" && (type === "cluster" || name !== "");
  const next = ruleOf(form.value);
  const isOld = (other: AccessRule) => rule !== null && JSON.stringify(formOf(rule)) === JSON.stringify(formOf(other));
  /** The new one first: nobody loses for a moment what both allow. */
  const submit = async () => {
    const added = await addRule(next);
    if (isOld(added)) throw new Error("This is the same rule in another spelling, so nothing was changed.");
    try {
      if (rule) await removeRule(rule);
    } catch (error) {
      onDone();
      throw new Error(`The new rule was added, but the old rule may still apply. ${words(error)}`);
    }
  };
  return (
    <FormDialog
      title={rule ? "Change the rule" : "Add a rule"}
      action={rule ? "Change" : "Add"}
      disabled={!complete}
      missing={isOld(next) && "Nothing is changed yet."}
      submit={submit}
      done={rule ? "Rule changed" : "Rule added"}
      onDone={onDone}
      onClose={onClose}
      instead={rule && <Button onClick={() => onRemove(rule)}>Remove…</Button>}
    >
      <RuleFields form={form.value} onChange={change} />
      <p class="notice" role="status">
        {complete ? sentenceOf(next) : "Choose a user and a resource"}
      </p>
    </FormDialog>
  );
}

function RuleFields({ form, onChange }: { form: RuleForm; onChange: (part: Partial<RuleForm>) => void }) {
  const text = (field: "user" | "name" | "host") => ({ value: form[field], onInput: (value: string) => onChange({ [field]: value }) });
  const choice = <T extends string>(label: string, options: readonly (readonly [T, string])[], value: T, choose: (value: T) => void) => (
    <Field label={label}>{({ id }) => <Select id={id} label={label} options={options} value={value} onChange={choose} />}</Field>
  );
  const operations = OPERATIONS[form.type].map((operation) => [operation, operation] as const);
  return (
    <>
      <div class="field">
        <Segmented<RuleForm["permission"]>
          label="Permission"
          options={[
            ["allow", "Allow"],
            ["deny", "Deny"],
          ]}
          value={form.permission}
          onChange={(permission) => onChange({ permission })}
        />
      </div>
      <div class="fields">
        <TextField label="User" hint="* for everybody" isFirst {...text("user")} />
        {choice("May", operations, form.operation, (operation) => onChange({ operation }))}
      </div>
      <div class="fields">
        {choice("With a", TYPES, form.type, (type) => onChange({ type, operation: OPERATIONS[type][0]! }))}
        {form.type !== "cluster" && <TextField label="Name" hint="audit.* matches a prefix, * matches all" {...text("name")} />}
      </div>
      <TextField label="From the address" hint="Any if left empty" {...text("host")} />
    </>
  );
}
