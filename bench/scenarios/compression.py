"""A million JSON events from Python: uncompressed, with the client's zstd, and with the topic's, beside kcat.

The events are encoded in advance, so that the cost of compression is not hidden behind that of JSON.
"""

import shutil
import subprocess
import time
from random import Random
from statistics import median

import msgspec

import logmq
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run

_WAYS = {"uncompressed": (None, "producer"), "client zstd": ("zstd", "producer"), "topic zstd": (None, "zstd")}
"""The client's `compression` and the topic's `compression.type`."""


def event(number: int, rng: Random) -> bytes:
    fields = {
        "id": number,
        "user": f"user-{rng.randrange(100_000)}",
        "type": rng.choice(("view", "click", "add_to_cart", "purchase")),
        "page": f"/products/{rng.randrange(5_000)}",
        "time": 1_800_000_000_000 + 7 * number,
        "ms": rng.randrange(900),
    }
    return msgspec.json.encode(fields)


def take_size_mb(log: logmq.Client) -> float:
    """Delete the topic, and return the size that it had."""
    size = log.describe_topic("events").partitions[0].size_bytes
    log.delete_topic("events")
    return size / 1e6


def send(broker: LogMQServer, events: list[bytes], codec: str | None, setting: str) -> dict[str, float]:
    with logmq.Client(broker.address, compression=codec) as log:
        log.create_topic("events", settings={"compression.type": setting})
        broker_s = broker.cpu_s()
        client_s = time.process_time()
        began_s = time.perf_counter()
        log.topic("events").send_many(events)
        return {
            "messages/s": len(events) / (time.perf_counter() - began_s),
            "client CPU, s": time.process_time() - client_s,
            "broker CPU, s": broker.cpu_s() - broker_s,
            "stored, MB": take_size_mb(log),
        }


def size_with_kcat_mb(broker: LogMQServer, events: list[bytes]) -> float:
    command = ["kcat", "-P", "-b", f"127.0.0.1:{broker.address.port}", "-t", "events", "-z", "zstd"]
    with logmq.Client(broker.address) as log:
        log.create_topic("events")
        subprocess.run(command, input=b"\n".join(events), check=True)
        return take_size_mb(log)


def compression(run: Run) -> Rows:
    rng = Random(1)
    events = [event(number, rng) for number in range(run.count(1_000_000, 100))]
    samples: dict[str, list[dict[str, float]]] = {name: [] for name in _WAYS}
    with run.temporary() as directory, LogMQServer(directory) as broker:
        kcat_mb = size_with_kcat_mb(broker, events) if shutil.which("kcat") else None
        for _ in range(run.count(5)):
            for name, (codec, setting) in _WAYS.items():
                samples[name].append(send(broker, events, codec, setting))

    uncompressed_rate = median([one["messages/s"] for one in samples["uncompressed"]])
    for name, taken in samples.items():
        row = {title: median([one[title] for one in taken]) for title in taken[0]}
        row["rate against uncompressed"] = row["messages/s"] / uncompressed_rate
        if kcat_mb is not None:
            row["size against kcat"] = row["stored, MB"] / kcat_mb
        yield name, row
    if kcat_mb is not None:
        yield "kcat zstd", {"stored, MB": kcat_mb}
