import { deleteGroup } from "../../api/broker";
import type { Queue } from "../../api/types";
import { plural } from "../../logic/format";
import { failedCount, unfinishedCount } from "../../logic/losses";
import { go, link } from "../../router";
import { DeleteDialog } from "../../ui/delete-dialog";

/** `queues` is null for a consumer group. */
export function DeleteGroup({ name, queues, onClose }: { name: string; queues: Queue[] | null; onClose: () => void }) {
  const jobs = queues && `${plural(unfinishedCount(queues), "unfinished job")} and ${plural(failedCount(queues), "failed job")}`;
  return (
    <DeleteDialog
      what="group"
      name={name}
      amount={jobs}
      remove={deleteGroup}
      done={`Group ${name} deleted`}
      onDeleted={() => go(link("groups"))}
      onClose={onClose}
    >
      <p>
        {jobs
          ? `Its queues are deleted with ${jobs}. Its next worker starts over, so finished jobs may run again.`
          : "Its committed offsets are deleted, so its next consumer starts over."}{" "}
        No messages are deleted.
      </p>
    </DeleteDialog>
  );
}
