/** The dialog that makes a topic. */

import { useSignal } from "@preact/signals";
import { createTopic, getSettings, type NewTopic } from "../api/broker";
import type { Format } from "../api/types";
import { quantityProblem } from "../logic/quantities";
import { useResource } from "../resource";
import { go, link } from "../router";
import { Segmented, TextField } from "../ui/controls";
import { FormDialog } from "../ui/form-dialog";

const NAME = /^[A-Za-z0-9._-]{1,249}$/;

interface CreateProps {
  name?: string;
  onClose: () => void;
}

export function CreateTopic({ name: proposed = "", onClose }: CreateProps) {
  const name = useSignal(proposed);
  const partitions = useSignal("");
  const format = useSignal<Format>("batch");
  const retention = useSignal("");
  const defaults = useResource("settings", getSettings).data.value;
  const byDefault = (setting: string) => defaults?.find((each) => each.name === setting)?.value ?? "";
  const wrongName = name.value !== "" && !isTopicName(name.value);
  const retentionProblem = quantityProblem("retention.ms", retention.value);

  const create = () => {
    const topic: NewTopic = { name: name.value, format: format.value };
    if (partitions.value) topic.partitions = Number(partitions.value);
    if (retention.value.trim()) topic.settings = { "retention.ms": retention.value.trim() };
    return createTopic(topic);
  };
  const created = name.value;

  return (
    <FormDialog
      title="Create a topic"
      action="Create"
      disabled={wrongName || retentionProblem !== null}
      missing={name.value === "" && "Enter a name."}
      submit={create}
      done={`Topic ${created} created`}
      fields={["name", "partitions", "retention.ms"]}
      onDone={() => go(link("topics", created))}
      onClose={onClose}
    >
      {(errorOf) => (
        <>
          <TextField
            label="Name"
            hint="Letters, digits, dots, underscores and hyphens"
            error={wrongName ? "Use 1 to 249 letters, digits, dots, underscores and hyphens." : errorOf("name")}
            isFirst
            value={name.value}
            onInput={(value) => (name.value = value)}
            attributes={{ class: "input mono" }}
          />
          <div class="fields">
            <TextField
              label="Partitions"
              hint={`${byDefault("partition_count") || 1} if left empty`}
              error={errorOf("partitions")}
              value={partitions.value}
              onInput={(value) => (partitions.value = value)}
              attributes={{ type: "number", min: 1, max: 10_000 }}
            />
            <TextField
              label="Keep messages for"
              hint={`Such as 12h or 7d; ${byDefault("retention_ms") || "none"} if left empty`}
              error={retentionProblem ?? errorOf("retention.ms")}
              value={retention.value}
              onInput={(value) => (retention.value = value)}
            />
          </div>
          <FormatField format={format.value} onChange={(value) => (format.value = value)} />
        </>
      )}
    </FormDialog>
  );
}

function FormatField({ format, onChange }: { format: Format; onChange: (format: Format) => void }) {
  return (
    <div class="field">
      <span class="label">Format</span>
      <Segmented<Format>
        label="Format"
        options={[
          ["batch", "batch"],
          ["plain", "plain"],
        ]}
        value={format}
        onChange={onChange}
      />
      <p class="field-note">
        {format === "batch"
          ? "Keys, headers and times beside the values, as Kafka has them. Offsets count messages."
          : "Values only, in a file that holds nothing else. Offsets are positions in that file."}
      </p>
    </div>
  );
}

function isTopicName(name: string): boolean {
  return NAME.test(name) && name !== "." && name !== "..";
}
