"""The cluster engine: bytes in an object store, their order in etcd, no state on any machine.

pipeline.py                       collects appends, writes them as one object, and commits that in etcd
engine.py, lease.py               joins the cluster when the broker starts, and keeps its lease
member.py, view.py                watches brokers and topics, polls the lanes, and takes over or hands over lanes
moves.py, placement.py            decide which, as pure functions
suspicion.py, outage.py           evict a crashed broker, and leave when only this one has lost the object store
                                  (decision 21)
reader.py, cache.py               serve committed records
key_objects.py                    stores the index of keys, and reads single batches for it (decision 45)
maintenance.py                    combines small objects into segments, writes checkpoints
compaction.py                     replaces records of compacted topics
erasure.py                        moves live records out of objects that may also have deleted ones
pages.py, paging.py, retention.py
                                  read, write and expire the index of old records, which stays in the store (decision
                                  25)
garbage.py, collector.py, names.py
                                  decide which objects no lane reaches, and find them without listing all segments
upgrade.py                        allows a new format once no older broker runs or can join
cost.py, reports.py, etcd_space.py, status.py
                                  publish each broker's requests and problems, watch etcd's size, and report all that
drops.py, dropped.py              finish dropping topics whose lanes have several leaders, and find their objects when
                                  the bucket is full
salvage.py                        reads what is left of a lane with a missing commit, which then serves only readers
                                  (decision 27)
catalog.py, catalog_writer.py     keep a copy of the metadata in the object store (decision 24)
acknowledged.py, fencing.py       notice an outdated etcd, and keep the brokers of two etcds from writing to one store
restoring.py, chains.py, loss.py  rebuild etcd from the object store, and open an epoch if data was lost
continuity.py, database_size.py   notice that PostgreSQL has gone back in time (decision 43), and watch its size
database_split.py                 reports a second PostgreSQL server that accepts writes
confirmation.py, strays.py        suspend deletion after a doubtful recovery, and give topics to logs that its catalog
                                  does not know
backup.py, lineage.py, inventory.py
                                  copy a running cluster, only along its own history, with the names of objects in a
                                  temporary file

The decisions are in docs/adr. Importing this package raises StartupError if its optional packages are missing.
"""

import os

# gRPC writes to standard error, even about errors that are handled here. Those that matter are logged.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
