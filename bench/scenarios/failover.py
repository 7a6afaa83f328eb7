"""How long the clients of a cluster wait under faults, which follow each other in the same cluster."""

import logging
import time

from bench.failover import faults
from bench.rounds import Rows, Run

FAULTS = {
    "none": faults.nothing,
    "`kill -9`": faults.kill,
    "a frozen broker, with a lease of 6 s": faults.freeze,
    "a rolling restart": faults.restart_in_turn,
    "`logmq cluster drain`, and its undoing": faults.drain,
    "one write to the store gets no answer": faults.ignore_one_put,
    "one broker cannot reach the store": faults.cut_off_from_store,
    "etcd is away for 12 s; the wait beyond the outage": faults.stop_etcd,
}
STARTS = {
    "a broker that joins after a takeover leads its first lane": faults.join_after_takeover,
    "brokers that start together accept clients": faults.start_together,
}


def failover(run: Run) -> Rows:
    logging.getLogger("logmq").setLevel(logging.ERROR)  # the clients warn of every retry
    with run.temporary() as directory, faults.running_cluster(directory) as cluster:
        for title, cause in FAULTS.items():
            began_s = time.monotonic()
            outage_s = cause(cluster) or 0.0
            cluster.settle()
            waits = {who: wait_s - outage_s for who, wait_s in cluster.clients.longest_waits(began_s).items()}
            yield title, {"longest wait, s": max(waits.values()), **waits}
        for title, start in STARTS.items():
            yield title, {"longest wait, s": start(cluster)}
            cluster.settle()
