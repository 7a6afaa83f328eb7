"""What a broker process reports about its backup."""

import json
import time
from urllib.request import urlopen

from tests.integration.broker import BrokerProcess
from tests.support.waiting import attempts

from logmq import Broker

QUICK = "--backup-interval-ms=20"


def backup_of(broker: BrokerProcess | Broker) -> dict:
    with urlopen(f"http://127.0.0.1:{broker.port}/backup") as response:
        return json.load(response)


def wait_until(broker: BrokerProcess | Broker, state: str = "ok") -> dict:
    """Wait for a state of the backup; for `ok`, until it has everything that was stored before this call."""
    began = time.monotonic()
    for _ in attempts(60, failure=lambda: backup_of(broker)):
        waited_s = time.monotonic() - began
        found = backup_of(broker)
        if found["state"] == state and (state != "ok" or found["lag_s"] <= waited_s):
            break
    return found


def values(path, topic: str) -> list[str]:
    with Broker(path) as log:
        return [message.value for message in log.topic(topic, type=str).read()]
