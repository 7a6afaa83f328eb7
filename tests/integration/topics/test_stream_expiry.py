"""Durable streams expire although no client asks for them."""

from pathlib import Path

import httpx2
from tests.support.waiting import attempts

from logmq.testing import Broker


def test_a_stream_expires_after_a_restart_without_any_request_for_streams(tmp_path: Path) -> None:
    with Broker(tmp_path) as broker, httpx2.Client(base_url=f"http://{broker.address}", trust_env=False) as http:
        http.put("/streams/expiring", headers={"Stream-TTL": "60"}).raise_for_status()
        http.put("/streams/lasting").raise_for_status()

    with Broker(tmp_path) as broker:
        for _ in attempts():
            broker.move_time(60)
            if list(broker.topics()) == ["lasting"]:
                break
