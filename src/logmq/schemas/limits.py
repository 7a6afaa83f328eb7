"""The limits on schemas and on the work for them."""

SCHEMA_SIZE_MAX = 1_000_000
"""Bytes of one schema's text in UTF-8. Confluent Cloud has the same limit."""

REFERENCES_MAX = 1_000
"""Schemas that one schema refers to, directly or through others."""

REFERENCES_SIZE_MAX = 4_000_000
"""Bytes of all those schemas together. They are copied to a worker process and parsed with it."""

DEPTH_MAX = 200
"""Nested objects and arrays in the JSON of a schema. An Avro record in an optional field takes four levels."""

PROTOBUF_DEPTH_MAX = 40
"""Nested braces and brackets in a .proto file. protoc allows 31 nested messages."""

PROTOBUF_TOKENS_MAX = 30_000
"""Words and symbols in a .proto file without its comments: about 5,000 fields. The parser is slow."""

PROTOBUF_FILES_KEPT = 128
"""Parsed .proto files that a worker keeps, since earlier versions and references are needed again and again."""

PROBLEMS_MAX = 20
"""Incompatibilities that one check reports."""

MESSAGE_SIZE_MAX = 1_000
"""Characters of an error or an incompatibility. Libraries repeat whole schemas in theirs."""

WORK_TIME_MAX_S = 10.0
"""Processor time for parsing one schema or comparing two. Unlike elapsed time, it does not depend on the load."""

WORKER_MEMORY_MAX = 1024**3
"""Bytes of address space of a worker process. Only Linux enforces it."""

WORKERS_MAX = 4
"""Worker processes, so that a few slow schemas do not hold up the others."""

SLOW_CALL_S = 2.0
SLOW_CALLS_MAX = 2
"""Only so many workers go on with a call that has taken this long, so that the others are soon free again."""

BUSY_WORKER_WAIT_S = 1.0
"""How long a call waits for a busy worker before it starts another. Most calls take a millisecond."""

WORKER_IDLE_S = 60.0
"""A worker that has had no work for this long is stopped, to free its memory."""

CALL_TIME_MAX_S = 60.0
"""Elapsed time for one call, including the wait for a worker."""
