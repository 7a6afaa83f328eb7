"""A follower of a key begins after a record that a late write has overtaken."""

from datetime import timedelta

import httpx2
from tests.simulation.product.test_boundaries import OLD_HOME
from tests.simulation.product.test_key_order import MOVING

from logmq.testing import Broker


def test_after_is_checked_unless_the_follower_cannot_say_what_it_has_seen():
    """A request without a User-Agent is checked like any other."""
    with Broker() as broker, httpx2.Client(trust_env=False) as client:
        broker.create_topic("t", 2, settings={"key.hash": "murmur2"})
        topic = broker.topic("t", int)
        topic.send(0, key=MOVING)
        broker.alter_topic("t", 3)
        broker.move_time(1)
        topic.send(1, key=MOVING)
        first, last = topic.read(key=MOVING)
        topic.send(-1, key=MOVING, partition=OLD_HOME, timestamp=first.timestamp + timedelta(milliseconds=1))

        def status(rest=""):
            tag = f"{last.partition}-{last.offset}-{last.timestamp_ms}"
            url = f"http://{broker.address}/topics/t/keys/{MOVING}/records?position=earliest&after={tag}{rest}"
            return client.send(httpx2.Request("GET", url)).status_code

        assert (status(), status("&check_after=false")) == (412, 200)
