/** The dialog that converts a plain topic to the batch format. */

import { useSignal } from "@preact/signals";
import { convertTopic, type Progress } from "../../api/copying";
import type { Topic } from "../../api/types";
import { FormDialog } from "../../ui/form-dialog";

export function ConvertTopic({ topic, onClose, onConverted }: { topic: Topic; onClose: () => void; onConverted: () => void }) {
  const progress = useSignal<Progress | null>(null);
  return (
    <FormDialog
      title={`Convert ${topic.name}`}
      action="Convert"
      submit={() => convertTopic(topic.name, (each) => (progress.value = each))}
      progress={progress.value}
      done={`Topic ${topic.name} converted`}
      ifUnknown="The conversion may be going on, or be complete. The topic's page shows its format."
      onDone={onConverted}
      onClose={onClose}
    >
      <p>
        In the batch format, the topic also takes keys, headers and transactions. Its messages keep their order and offsets, and
        producers and consumers can keep running. This cannot be undone.
      </p>
    </FormDialog>
  );
}
