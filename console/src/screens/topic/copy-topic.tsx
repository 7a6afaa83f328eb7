/** The dialog that copies a topic, wholly or in part, into a new one or to the end of another. */

import { useSignal } from "@preact/signals";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { getTopic } from "../../api/broker";
import { isAbort, isOutcomeUnknown, Refusal, words } from "../../api/client";
import { brokerNow } from "../../api/clock";
import { copyTopic, type Copy, type CopyProgress } from "../../api/copying";
import type { Topic } from "../../api/types";
import { bytes, plural } from "../../logic/format";
import { retentionOf } from "../../logic/losses";
import { isOffset, parsePeriod, readingOf, type Period } from "../../logic/time";
import { useResource, useRested } from "../../resource";
import { go, link } from "../../router";
import { useAction } from "../../ui/action";
import { Button, Segmented, TextField } from "../../ui/controls";
import { Dialog } from "../../ui/dialog";
import { Failure } from "../../ui/failure";
import { Missing } from "../../ui/form-dialog";
import { Notice } from "../../ui/page";
import { say, warn } from "../../ui/toast";

interface CopyForm {
  to: string;
  into: "new" | "existing";
  partitions: string;
  from: string;
  until: string;
  keepsRetention: boolean;
}

const FIELDS = ["to", "partitions", "from", "until"] as const;

export function CopyTopic({ topic, onClose }: { topic: Topic; onClose: () => void }) {
  const typed = useSignal<CopyForm>({ to: `${topic.name}-copy`, into: "new", partitions: "", from: "", until: "", keepsRetention: false });
  const progress = useSignal<CopyProgress | null>(null);
  const { run, isBusy, failure, isShown } = useAction();
  const giveUp = useRef(new AbortController());
  useEffect(() => () => giveUp.current.abort(), []);

  const form = typed.value;
  const timeIn = (text: string) => (isOffset(text.trim(), topic) ? "" : text);
  const period = useMemo(() => parsePeriod(timeIn(form.from), timeIn(form.until), brokerNow()), [form.from, form.until]);
  const isComplete = form.to !== "" && period.sinceProblem === null && period.untilProblem === null;

  const follow = async () => {
    try {
      return await copyTopic(topic.name, copyOf(form, period, topic), giveUp.current.signal, (each) => (progress.value = each));
    } catch (error) {
      const mayHaveBegun = progress.peek() !== null || isAbort(error) || isOutcomeUnknown(error);
      if (!mayHaveBegun) throw error;
      throw new Error(`${isAbort(error) ? "The copy was stopped." : words(error)} ${partialTarget(form, topic, progress.peek())}`);
    }
  };
  const copy = async () => {
    giveUp.current = new AbortController();
    progress.value = null;
    const { copied_records, warning } = await follow();
    const copied = `${plural(copied_records, "message")} copied to ${form.to}`;
    if (warning) warn(`${copied}, but ${warning}`);
    else say(copied);
    if (!isShown()) return;
    onClose();
    go(link("topics", form.to));
  };
  const stop = () => giveUp.current.abort();

  const wrongField = FIELDS.find((field) => failure instanceof Refusal && failure.field === field);
  return (
    <Dialog
      title={`Copy ${topic.name}`}
      isBusy={isBusy}
      onClose={isBusy ? stop : onClose}
      onSubmit={() => void (isComplete && run(copy))}
      actions={
        isBusy ? (
          <>
            <Progress progress={progress.value} />
            <Button icon="close" onClick={stop}>
              Stop
            </Button>
          </>
        ) : (
          <>
            {form.to === "" && <Missing text="Enter a topic." />}
            <Button onClick={onClose}>{failure === null ? "Cancel" : "Close"}</Button>
            <Button look="primary" type="submit" disabled={!isComplete}>
              Copy
            </Button>
          </>
        )
      }
    >
      <CopyFields
        topic={topic}
        form={form}
        period={period}
        errorOf={(field) => (field === wrongField ? words(failure) : null)}
        onChange={(part) => (typed.value = isBusy ? { ...form } : { ...form, ...part })}
      />
      {failure !== null && !wrongField && <Failure text={words(failure)} />}
    </Dialog>
  );
}

function copyOf({ to, into, partitions, from, until, keepsRetention }: CopyForm, { since_ms, until_ms }: Period, topic: Topic): Copy {
  const copy: Copy = { to, append: into === "existing" };
  if (into === "new" && partitions !== "") copy.partitions = Number(partitions);
  if (into === "new" && !keepsRetention && retentionOf(topic) !== "") copy.settings = { "retention.ms": "none", "retention.bytes": "none" };
  if (from.trim() !== "") copy.from = since_ms === null ? from.trim() : `@${since_ms}`;
  if (until.trim() !== "") copy.until = until_ms === null ? until.trim() : `@${until_ms}`;
  return copy;
}

/** What is known of the target of a copy that has not reported its end. */
function partialTarget({ to, into }: CopyForm, topic: Topic, progress: CopyProgress | null): string {
  const keep = `Do not delete ${topic.name}.`;
  if (into === "new") return `If the topic ${to} exists now, it may have only a part of the messages, so delete it before you copy again. ${keep}`;
  const amount = progress?.copied_records ? `about ${plural(progress.copied_records, "message")}` : "some messages";
  return `${to} may have only a part of the copy: ${amount} may have been appended, which another copy would append again. ${keep}`;
}

function Progress({ progress }: { progress: CopyProgress | null }) {
  return (
    <p class="result">
      <progress aria-label="Copied" {...(progress?.total ? { value: progress.done, max: progress.total } : {})} />
      {progress && `${plural(progress.copied_records, "message")}, ${bytes(progress.copied_bytes)}`}
    </p>
  );
}

interface FieldsProps {
  topic: Topic;
  form: CopyForm;
  period: Period;
  errorOf: (field: string) => string | null;
  onChange: (part: Partial<CopyForm>) => void;
}

function CopyFields({ topic, form, period, errorOf, onChange }: FieldsProps) {
  const text = (field: (typeof FIELDS)[number], problem: string | null = null) => ({
    value: form[field],
    onInput: (value: string) => onChange({ [field]: value }),
    error: problem ?? errorOf(field),
  });
  const { since_ms, until_ms } = period;
  const retention = retentionOf(topic);
  return (
    <>
      <div class="field">
        <Segmented<CopyForm["into"]>
          label="Into"
          options={[
            ["new", "A new topic"],
            ["existing", "An existing topic"],
          ]}
          value={form.into}
          onChange={(into) => onChange({ into })}
        />
      </div>
      <div class="fields">
        <TextField label="Topic" hint={form.into === "new" ? `Gets the same settings${retention && !form.keepsRetention ? ", except for retention" : ""}` : "Messages are appended to it"} isFirst {...text("to")} />
        {form.into === "new" && (
          <TextField label="Partitions" hint="The same number if left empty" attributes={{ type: "number", min: 1 }} {...text("partitions")} />
        )}
      </div>
      <div class="fields">
        <TextField label="From" hint={since_ms === null ? "A time such as 2h ago; the oldest message if left empty" : readingOf(since_ms)} {...text("from", period.sinceProblem)} />
        <TextField label="Until" hint={until_ms === null ? "A time; all that is there now if left empty" : `Before ${readingOf(until_ms)}`} {...text("until", period.untilProblem)} />
      </div>
      {form.into === "new" && retention !== "" && (
        <label class="check">
          <input type="checkbox" checked={form.keepsRetention} onChange={(event) => onChange({ keepsRetention: event.currentTarget.checked })} />
          Copy the retention too
        </label>
      )}
      {form.into === "new" && form.keepsRetention && <RetentionWarning name={form.to} retention={retention} />}
      {form.into === "existing" && <TargetRetention name={form.to} />}
    </>
  );
}

function TargetRetention({ name }: { name: string }) {
  const rested = useRested(name);
  const target = useResource(rested, async (signal) => (rested === "" ? null : getTopic(rested, signal))).data.value;
  return target?.name === name ? <RetentionWarning name={name} retention={retentionOf(target)} /> : null;
}

function RetentionWarning({ name, retention }: { name: string; retention: string }) {
  if (retention === "") return null;
  return (
    <Notice tone="warn">
      The broker deletes {retention} from {name}. Copied messages keep their times, so all of them may be deleted at once.
    </Notice>
  );
}
