"""The rules for producing: which records a topic accepts, and how they are encoded, whichever protocol they come by.

    rules.py          size, key, timestamp, and what a plain topic can hold
    values.py         bare payloads, as the text protocol sends them
    contents.py       records given field by field, as over HTTP
    batches.py        Kafka's batches, stored as they are; which records of a refused one are invalid
    own_times.py      whether the timestamps in Kafka's batches are more than the time of sending
    joining.py        compresses a batch again if it has several gzip members or frames
    runs.py           splits many records into batches
    partitioner.py    the partition of records that name none
    placement.py      which hash places the keys of a topic
    strays.py         where the keys are that another hash has placed
    conditional.py    appends that are stored only if a key or a partition is unchanged
    verdicts.py       judges their conditions
    fences.py         appends that are stored only while their fencing token is valid

`values`, `contents` and `batches` check records and turn them into an append. Front ends reach them through
protocols/ingest.py, which first makes sure that the partition exists and that the client may write to it.
"""
