import { deleteGroup } from "../../api/broker";
import { go, link } from "../../router";
import { DeleteDialog } from "../../ui/delete-dialog";

export function DeleteGroup({ name, isShare, onClose }: { name: string; isShare: boolean; onClose: () => void }) {
  return (
    <DeleteDialog
      what="group"
      name={name}
      remove={deleteGroup}
      done={`Group ${name} deleted`}
      onDeleted={() => go(link("groups"))}
      onClose={onClose}
    >
      <p>
        {isShare
          ? "Its queues are deleted with their unfinished jobs, so its next worker starts over."
          : "Its committed offsets are deleted, so its next consumer starts over."}{" "}
        No messages are deleted.
      </p>
    </DeleteDialog>
  );
}
