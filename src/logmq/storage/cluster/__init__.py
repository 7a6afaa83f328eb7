"""The cluster engine: bytes in an object store, their order in etcd or PostgreSQL, no state on any machine.

The code calls what etcd or PostgreSQL holds the *KV store*. Each line imports only from those below it, and each
package lists its modules in its own docstring:

    engine.py       joins the cluster when the broker starts      status.py   the operator's report
    inspection.py   what an operator can do from outside: verify, collect garbage, back up and recover
    membership/     which brokers belong to the cluster, and which lanes each leads
    store.py        `LogStore`, made of the parts below
    recovery/       backups, and a lost or outdated KV store      monitoring/   what brokers observe and report
    maintenance/    retention, merging, compaction and garbage collection
    log/            appending to lanes, reading them, and their index
    metadata/       brokers, heads and topics in the KV store, and their copy in the object store
    formats.py      what is stored, byte by byte
    services/       etcd, PostgreSQL and the object store behind two contracts

Loggers are named explicitly, because operators filter by their names.

The decisions are in docs/adr. Importing this package raises StartupError if its optional packages are missing.
"""

import os

# gRPC writes to standard error, even about errors that are handled here. Those that matter are logged.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
