/** The dialog that sends messages. It stays open, so that one can be followed by the next. */

import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { produce } from "../../api/broker";
import { isOutcomeUnknown, words } from "../../api/client";
import type { Payload, StoredAt, StreamRecord, Topic } from "../../api/types";
import { count, plural } from "../../logic/format";
import { batches, formOf, problemOf, recordOf, type Encoding, type MessageForm } from "../../logic/message-form";
import { payloadPreview } from "../../logic/payload";
import { useAction } from "../../ui/action";
import { Button, Field, Segmented, Select } from "../../ui/controls";
import { Dialog } from "../../ui/dialog";
import { Icon } from "../../ui/icon";
import { say, warn } from "../../ui/toast";

/** What the dialog begins with. */
export interface Draft {
  record?: StreamRecord;
}

const ENCODINGS: readonly (readonly [Encoding, string])[] = [
  ["text", "Text"],
  ["json", "JSON"],
  ["base64", "Base64"],
  ["null", "Null"],
];
const REPEAT_MAX = 100_000;
/** The line of a field has room for so many characters of bytes that cannot be edited. */
const BYTES_LENGTH = 64;

interface ProduceProps {
  topic: Topic;
  draft: Draft;
  onStored: () => void;
  onClose: () => void;
}

interface Outcome {
  kind: "idle" | "sending" | "stored" | "stopped" | "failed";
  text: string;
  sent: number;
  total: number;
}

export function Produce({ topic, draft, onStored, onClose }: ProduceProps) {
  const form = useSignal<MessageForm>(formOf(draft.record ?? null));
  const outcome = useSignal<Outcome>({ kind: "idle", text: "Ctrl + Enter sends", sent: 0, total: 0 });
  const { run, isBusy: sending, isShown } = useAction();
  const isStopped = useRef(false);
  const plain = topic.format === "plain";
  const problem = problemOf(form.value);

  /** A stop waits for the request that is under way, so that the number of stored messages is known. */
  const sendAll = async () => {
    const total = form.value.repeat;
    let sent = 0;
    let last: StoredAt | undefined;
    const report = (kind: Outcome["kind"], text: string) => (outcome.value = { kind, text, sent, total });
    isStopped.current = false;
    try {
      for (const batch of batches(recordOf(form.value, plain), total)) {
        if (isStopped.current || !isShown()) break;
        report("sending", `${count(sent)} of ${count(total)}`);
        const offsets = await produce(topic.name, batch);
        sent += offsets.length;
        last = offsets.at(-1);
      }
      if (sent < total) report("stopped", `Stopped: ${count(sent)} of ${plural(total, "message")} stored`);
      else report("stored", total === 1 ? storedAt(topic, last!) : `${plural(sent, "message")} stored`);
    } catch (error) {
      report("failed", failure(error, sent, total));
    }

    const { kind, text } = outcome.peek();
    if (!isShown()) (kind === "stored" ? say : warn)(text);
    onStored();
  };
  const send = () => problem === null && run(sendAll);
  const change = (part: Partial<MessageForm>) => (form.value = { ...form.value, ...part });

  return (
    <Dialog
      title={`Produce to ${topic.name}`}
      look="wide"
      isBusy={sending}
      onClose={onClose}
      onSubmit={() => void send()}
      actions={
        <>
          <Result {...outcome.value} />
          {sending ? (
            <Button icon="close" onClick={() => (isStopped.current = true)}>
              Stop
            </Button>
          ) : (
            <Button look="primary" icon="send" type="submit" disabled={problem !== null}>
              {form.value.repeat > 1 ? `Send ${count(form.value.repeat)} times` : "Send"}
            </Button>
          )}
        </>
      }
    >
      <div
        class="produce"
        onKeyDown={(event) => {
          if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
            event.preventDefault();
            void send();
          }
        }}
      >
        {plain && (
          <p class="notice notice-plain">This is a plain topic: its messages are values, without keys and headers. To change that, convert it under More actions.</p>
        )}
        <div class="fields">
          {!plain && <KeyField form={form.value} change={change} problem={problem?.field === "key" ? problem.reason : null} />}
          {topic.partitions.length > 1 && (
            <Field label="Partition" hint={form.value.partition === "" ? (form.value.key ? "by the key" : "in turn") : undefined}>
              {({ id }) => (
                <Select
                  id={id}
                  label="Partition"
                  options={[["", "Automatic"], ...topic.partitions.map(({ partition }): [string, string] => [String(partition), String(partition)])]}
                  value={form.value.partition}
                  onChange={(partition) => change({ partition })}
                />
              )}
            </Field>
          )}
          <Field label="Repeat" error={problem?.field === "repeat" ? problem.reason : null}>
            {(attributes) => (
              <input
                {...attributes}
                class="input"
                type="number"
                min="1"
                max={REPEAT_MAX}
                value={form.value.repeat}
                onInput={(event) => change({ repeat: event.currentTarget.valueAsNumber || 0 })}
              />
            )}
          </Field>
        </div>
        <ValueField plain={plain} form={form.value} change={change} problem={problem?.field === "value" ? problem.reason : null} />
        {!plain && <HeaderFields form={form.value} change={change} problem={problem?.field === "headers" ? problem.reason : null} />}
      </div>
    </Dialog>
  );
}

interface PartProps {
  form: MessageForm;
  change: (part: Partial<MessageForm>) => void;
  problem: string | null;
}

function KeyField({ form, change, problem }: PartProps) {
  return (
    <Field label="Key" hint={typeof form.key === "string" ? "None if left empty" : "Sent as these bytes"} error={problem}>
      {(attributes) => (
        <input
          {...attributes}
          class="input mono"
          autocomplete="off"
          spellcheck={false}
          readOnly={typeof form.key !== "string"}
          value={shown(form.key)}
          onInput={(event) => change({ key: event.currentTarget.value })}
        />
      )}
    </Field>
  );
}

function ValueField({ form, change, problem, plain }: PartProps & { plain: boolean }) {
  const encodings = plain ? ENCODINGS.filter(([encoding]) => encoding !== "null") : ENCODINGS;
  return (
    <div class="value-field">
      <Segmented label="Format of the value" options={encodings} value={form.encoding} onChange={(encoding) => change({ encoding })} />
      <Field label="Value" error={problem}>
        {(attributes) => (
          <textarea
            {...attributes}
            class="input mono"
            data-first
            rows={9}
            spellcheck={false}
            disabled={form.encoding === "null"}
            value={form.encoding === "null" ? "" : form.value}
            onInput={(event) => change({ value: event.currentTarget.value })}
          />
        )}
      </Field>
    </div>
  );
}

function HeaderFields({ form, change, problem }: PartProps) {
  const { headers } = form;
  const put = (index: number, part: Partial<(typeof headers)[number]>) =>
    change({ headers: headers.map((header, at) => (at === index ? { ...header, ...part } : header)) });
  return (
    <fieldset class="header-fields">
      <legend class="label">Headers</legend>
      {headers.map((header, index) => (
        <div key={index} class="header-field">
          <input
            class="input mono"
            aria-label={`Name of header ${index + 1}`}
            placeholder="name"
            value={header.name}
            onInput={(event) => put(index, { name: event.currentTarget.value })}
          />
          <input
            class="input mono"
            aria-label={`Value of header ${index + 1}`}
            placeholder={header.value === null ? "null" : "value"}
            readOnly={typeof header.value !== "string"}
            value={shown(header.value)}
            onInput={(event) => put(index, { value: event.currentTarget.value })}
          />
          <Button
            icon="close"
            label={`Remove header ${index + 1}`}
            look="quiet"
            onClick={() => change({ headers: headers.filter((_, at) => at !== index) })}
          />
        </div>
      ))}
      {problem && <p class="field-note field-bad">{problem}</p>}
      <Button icon="plus" look="quiet" onClick={() => change({ headers: [...headers, { name: "", value: "" }] })}>
        Add header
      </Button>
    </fieldset>
  );
}

/** Text as it is; bytes of a message that is sent again as hex. */
function shown(payload: Payload): string {
  return typeof payload === "string" ? payload : payloadPreview(payload, BYTES_LENGTH);
}

function Result({ kind, text, sent, total }: Outcome) {
  return (
    <p class={`result result-${kind}`} role="status">
      {kind === "sending" && <progress aria-label="Sent" value={sent} max={total} />}
      {kind === "stored" && <Icon name="check" />}
      {(kind === "stopped" || kind === "failed") && <Icon name="warning" />}
      {kind === "idle" ? <span class="quiet">{text}</span> : text}
    </p>
  );
}

const storedAt = (topic: Topic, { partition, offset }: StoredAt) => `Stored at ${topic.partitions.length > 1 ? `partition ${partition}, ` : ""}offset ${count(offset)}`;

function failure(error: unknown, sent: number, total: number): string {
  const unknown = total === 1 ? " The message may have been stored anyway." : " The messages of the last request may have been stored anyway.";
  return `${sent > 0 ? `After ${plural(sent, "message")}: ` : ""}${words(error)}${isOutcomeUnknown(error) ? unknown : ""}`;
}
