"""A Kafka broker that has just started refuses to list its groups until it has read their offsets."""

from __future__ import annotations

import select
import socket
import struct
from pathlib import Path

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
        error_positions = {}
        while frame := read_frame(source := select.select(pair, [], [])[0][0]):
            if source is client:
                api, version, correlation_id = struct.unpack_from(">hhi", frame, 4)
                if api == LIST_GROUPS and version not in self.refused_versions:
                    self.refused_versions.add(version)
                    error_positions[correlation_id] = ERROR_POSITIONS[version]
                server.sendall(frame)
            else:
                (correlation_id,) = struct.unpack_from(">i", frame, 4)
                if correlation_id in error_positions:
                    position = error_positions.pop(correlation_id)
                    struct.pack_into(">h", frame, position, KafkaError.COORDINATOR_LOAD_IN_PROGRESS)
                client.sendall(frame)


def read_frame(source: socket.socket) -> bytearray:
    """A request or a response with its size. Empty if the connection has ended."""
    size = source.recv(4, socket.MSG_WAITALL)
    return bytearray(size and size + source.recv(int.from_bytes(size), socket.MSG_WAITALL))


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
