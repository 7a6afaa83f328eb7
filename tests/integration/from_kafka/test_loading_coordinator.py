"""A Kafka broker that has just started refuses to list its groups until it has read their offsets."""

from __future__ import annotations

import socket
import struct
from pathlib import Path
from typing import BinaryIO

import pytest
from confluent_kafka import KafkaError
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.tcp_proxy import TcpProxy
from tests.integration.from_kafka.cluster import Cluster
from tests.support.ports import free_ports

from logmq.broker.migration.from_kafka.source import Source

pytestmark = pytest.mark.slow

LIST_GROUPS = 16
ERROR_POSITIONS = {0: 8, 1: 12, 2: 12, 3: 13, 4: 13, 5: 13}
"""Where each version of the response to ListGroups has its error code, counted from the start of its frame."""


class LoadingCoordinator(TcpProxy):
    """Puts the error into the first response of each version of ListGroups. librdkafka's two calls use two versions."""

    def __init__(self, target: str) -> None:
        super().__init__(target)
        self.refused_versions: set[int] = set()

    def _pass_on(self, pair: tuple[socket.socket, socket.socket]) -> None:
        client, server = pair
        server.settimeout(None)
        with client.makefile("rb") as requests, server.makefile("rb") as responses:
            while request := read_frame(requests):
                server.sendall(request)
                response = read_frame(responses)  # each request of an admin client has one

                api, version = struct.unpack_from(">hh", request, 4)
                if api == LIST_GROUPS and version not in self.refused_versions:
                    self.refused_versions.add(version)
                    struct.pack_into(">h", response, ERROR_POSITIONS[version], KafkaError.COORDINATOR_LOAD_IN_PROGRESS)
                client.sendall(response)


def read_frame(stream: BinaryIO) -> bytearray:
    """A request or a response with its size. Empty if the connection has ended."""
    size = stream.read(4)
    return bytearray(size + stream.read(int.from_bytes(size)))


def test_the_groups_are_listed_once_the_coordinator_has_loaded(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    with (
        LoadingCoordinator(f"127.0.0.1:{port}") as proxy,
        BrokerProcess(tmp_path, f"--port={port}", f"--advertise={proxy.address}"),
    ):
        cluster = Cluster(port)
        cluster.create("orders")
        cluster.commit("billing", "orders", {0: 0})

        assert Source(proxy.address, {}).group_names() == (["billing"], [])
        assert len(proxy.refused_versions) == 2
