"""The fields of ShareFetch and ShareAcknowledge, and what their responses say, in few words."""

import re
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from logmq.records.batches import CONTROL, headers
from logmq.wire.jobs import records_of

_TYPES = "garxn?"
"""Gap, accept, release, reject, renew, and one that does not exist."""


def ack_batches(words: Sequence[str]) -> list[dict[str, Any]]:
    """The acknowledgement batches for words such as `0-3a` and `4-5ar`."""
    found = [re.fullmatch(r"(\d+)(?:-(\d+))?(\D*)", each).groups() for each in words]
    return [
        {
            "first_offset": int(first),
            "last_offset": int(last or first),
            "acknowledge_types": [*map(_TYPES.index, kinds)],
        }
        for first, last, kinds in found
    ]


def share_fields(group: str, member: str, epoch: int, topic_id: Any, acks: Sequence[str] = (), **more: Any) -> dict:
    """The fields of a ShareFetch or ShareAcknowledge request for one partition."""
    partition = {"partition_index": more.pop("partition", 0), "acknowledgement_batches": ack_batches(acks)}
    return {
        "group_id": group,
        "member_id": member,
        "share_session_epoch": epoch,
        "max_wait": timedelta(0),
        "min_bytes": 0,
        "max_bytes": 1 << 20,
        "max_records": 100,
        "batch_size": 100,
        "share_acquire_mode": 1,
        "is_renew_ack": any("n" in each for each in acks),
        "topics": [{"topic_id": topic_id, "partitions": [partition]}],
        "forgotten_topics_data": (),
        **more,
    }


def acquired(partition: Any) -> str:
    """The ranges that a partition's answer acquires, joined where they can be. Ranges without records are left out."""
    data = partition.records or b""
    batches = [data[at : at + header.size] for at, header in headers(data) if not header.attributes & CONTROL]
    present = {record.offset for record in records_of(b"".join(batches))}
    runs: list[list[int]] = []
    for one in partition.acquired_records:
        for offset in sorted(present.intersection(range(one.first_offset, one.last_offset + 1))):
            if runs and runs[-1][1:] == [offset - 1, one.delivery_count]:
                runs[-1][1] = offset
            else:
                runs.append([offset, offset, one.delivery_count])
    return " ".join(f"{first}-{last}#{count}" for first, last, count in runs)
