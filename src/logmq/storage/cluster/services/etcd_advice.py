"""What to do about a full etcd. This module can be imported without etcd's driver."""

COMPACTION_FLAGS = "--auto-compaction-mode=revision --auto-compaction-retention=1000"
FULL = (
    "etcd is full: compact it, defragment it, disarm its alarm (etcdctl alarm disarm), and run it with"
    f" {COMPACTION_FLAGS}"
)
