"""How late the ticks of 10,000 schedules are, and what they cost between ticks: `python bench/schedules.py`.

A tick's delay is the time from its scheduled time until a subscriber has its message. In the first load the ticks are
spread over 20 seconds; in the second all schedules are due at the same moment. The idle broker's processor time is
compared with that of the same broker before it had schedules.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

sys.path[0] = str(Path(__file__).parents[1])

from tests.integration.broker import BrokerProcess  # noqa: E402

import logmq  # noqa: E402
from logmq.limits import MIB  # noqa: E402

CONNECTION_COUNT = 4
DELAY_MAX_MS = 100
IDLE_S = 10
IDLE_EXTRA_MAX_S = 0.05


def set_all(port: int, topic: str, count: int, timing: dict[str, Any]) -> None:
    def set_some(first: int) -> None:
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as link:
            for number in range(first, count, CONNECTION_COUNT):
                body = json.dumps({"value": f"{number:100}", **timing}).encode()
                link.request("PUT", f"/topics/{topic}/schedules/s{number}", body, {"Content-Type": "application/json"})
                answer = link.getresponse()
                assert answer.read() and answer.status == 200, answer.status

    with ThreadPoolExecutor(CONNECTION_COUNT) as pool:
        list(pool.map(set_some, range(CONNECTION_COUNT)))


def idle_cpu_s(broker: BrokerProcess) -> float:
    before_s = broker.cpu_s()
    time.sleep(IDLE_S)
    return broker.cpu_s() - before_s


def measure(broker: BrokerProcess, load: str, count: int, timing: dict[str, Any]) -> bool:
    """Print the delays of one tick of each schedule. Returns whether they meet the goal."""
    set_all(broker.port, "ticks", count, timing)
    delays_ms: list[float] = []
    with logmq.Client(f"127.0.0.1:{broker.port}") as log:
        with log.topic("ticks").subscribe(start="latest", timeout=120) as messages:
            start_ms, before_s = time.time() * 1000, broker.cpu_s()
            for batch in messages.batches(count):
                now_ms = time.time() * 1000
                times_ms = [int(message.raw_headers[-1][1]) for message in batch]
                delays_ms += [now_ms - time_ms for time_ms in times_ms if time_ms > start_ms]
                if len(delays_ms) >= count:
                    break
        cpu_us = (broker.cpu_s() - before_s) / count * 1e6
    median, p99, worst = (sorted(delays_ms)[int(share * (len(delays_ms) - 1))] for share in (0.5, 0.99, 1))
    print(f"{load}: late by {median:.0f} ms (median), {p99:.0f} ms (99%), {worst:.0f} ms (maximum)", end="")
    print(f"; {cpu_us:.0f} us of processor time per tick", flush=True)
    return worst <= DELAY_MAX_MS


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=10_000, help="number of schedules")
    count = parser.parse_args().count
    with tempfile.TemporaryDirectory() as path, BrokerProcess(Path(path)) as broker:
        with logmq.Client(f"127.0.0.1:{broker.port}") as log:
            log.create_topic("ticks")
        without_s, before = idle_cpu_s(broker), broker.memory_bytes()
        met = [measure(broker, "spread", count, {"every_ms": 20_000})]
        met.append(measure(broker, "all at once", count, {"cron": "* * * * *", "timezone": "Europe/Berlin"}))
        set_all(broker.port, "ticks", count, {"every_ms": 86_400_000})
        with_s = idle_cpu_s(broker)
        print(f"idle for {IDLE_S} s: {with_s:.2f} s of processor time, {without_s:.2f} s without schedules")
        print(f"memory: {(broker.memory_bytes() - before) / MIB:.0f} MiB more")
    return 0 if all(met) and with_s <= without_s + IDLE_EXTRA_MAX_S else 1


if __name__ == "__main__":
    sys.exit(main())
