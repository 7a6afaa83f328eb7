"""The logs of the lanes that this broker leads: appending, reading, and their index.

lane.py              the state of a lane, and the effect of each commit
partitions.py        the known logs and their lanes
takeover.py          takes the heads of lanes, and reads their state
plan.py              assigns offsets before anything is stored
pipeline.py          collects appends, writes them as one object, and commits that
batching.py          the next batch, its linger, and the calls that wait
uploads.py           writes objects until they are known to be there
buffers.py           keeps large appends without a copy
reader.py, cache.py  serve committed records
outlines.py          where the parts of extents are, for reading single jobs
pages.py, paging.py  read and write the index of old records, which stays in the store (decision 7)
names.py             names the objects that are written in the background
key_objects.py       stores the index of keys, and reads single batches for it (decision 33)
switching.py         replaces the logs of a converted topic by their copies
head_notes.py        notes the heads in the object store, which reveals a KV store from an old snapshot
damaged_lanes.py     reads what is left of a lane with a missing commit, which then serves only readers (decision 24)
missing_objects.py   finds recent records whose objects are gone
"""
