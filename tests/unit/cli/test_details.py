"""The details of `topic describe` and `group describe`, from brokers of other versions."""

from __future__ import annotations

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

from logmq.client.address import Address
from logmq.remote.admin import details_of
from logmq.wire.http.topics import DESCRIBE_TOPIC, TopicAnswer

PARTITION = {"partition": 0, "log_start_offset": 0, "high_watermark": 7}


def details_from(document: object) -> TopicAnswer | None:
    """The details of a topic, from a server that responds with this document."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = json.dumps(document).encode()
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.handle_request, daemon=True).start()
        return details_of(Address("127.0.0.1", server.server_port), DESCRIBE_TOPIC(topic="t"))


def test_broker_without_counts_provides_no_details() -> None:
    """The command then prints what the text protocol reports, instead of columns with made-up values."""
    assert details_from({"name": "t", "partitions": [PARTITION]}) is None


def test_details_do_not_depend_on_fields_that_were_added_later() -> None:
    found = details_from({"name": "t", "partitions": [PARTITION | {"record_count": 7}], "open_transactions": []})
    assert found is not None
    assert [one.record_count for one in found.partitions] == [7]
