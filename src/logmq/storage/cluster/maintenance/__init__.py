"""What a leader does with its logs in the background.

maintenance.py       writes checkpoints, and schedules retention, merging and garbage collection
retention.py         decides where a log has to start
overdue.py           finds the expired records at the beginning of an extent that stays
segments.py          merges small extents into segments
compaction.py        replaces records of compacted topics
erasure.py           moves live records out of objects that may also have deleted ones
garbage.py           decides which objects no lane reaches
collector.py         finds them without listing all segments
dropped_objects.py   finds the objects of deleted topics when the bucket is full
inventory.py         keeps the names of objects in a temporary file, for a backup or a search for garbage
"""
