"""What a cluster's age costs.

One broker leads 64 partitions that have received 1 MB/s for a day or a year. The history is synthetic, and the
object store is in memory and answers after 50 ms. bench/results/README.md has the counts.
"""

import asyncio
import resource

from tests.simulation.cluster.old_cluster import cold_fetch, costs

from bench.rounds import Rows, Run, column

AGES = {"empty": 0, "a day": 1, "a year": 365}


def old_cluster(run: Run) -> Rows:
    for title, days in AGES.items():
        found = asyncio.run(costs(days, run.count(64)))
        message = found["one message"]
        figures = {
            "one message: PUTs": message["puts"],
            "one message: GETs": message["gets"],
            "one message: LISTs": message["lists"],
            "one message: uploads, kB": message["put_bytes"] / 1000,
            "one message: CPU, ms": message["cpu_s"] * 1000,
            "index entries in memory": found["memory"]["entries"],
            "peak memory, MB": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1000,
            "start of the storage engine, s": found["start"]["seconds"],
            "taking over all lanes after the lease, s": found["failover"]["seconds"],
        }
        if days:
            figures["PUTs of a checkpoint that writes pages"] = found["writing pages"]["puts"]
        yield from column(title, figures)

    # These come last, so that they do not count towards the peak memory.
    for title in ("a day", "a year"):
        fetch = asyncio.run(cold_fetch(AGES[title], run.count(300)))
        yield "a Kafka Fetch of the oldest 10 kB of 300 partitions, s", {title: fetch["seconds"]}
