"""Network namespaces joined by a router that loses what it is told to lose, silently, as networks do. Needs root.

    clients 10.x.0.2, objects 10.x.0.3 ─┐
                     broker 10.x.1.2 ───┤ router
                       etcd 10.x.2.2 ───┘

The tests themselves are `clients`. What the brokers take for the object store may listen at `objects`, which is this
machine's too, but can be cut off by itself.
"""

import os
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from types import TracebackType
from typing import Self

import pytest

CLIENTS = "clients"
OBJECTS = "objects"


class Networks:
    """A namespace for each name."""

    def __init__(self, names: Sequence[str]) -> None:
        self._net = f"10.{100 + os.getpid() % 100}"
        self._tag = f"lmq{os.getpid() % 100_000}"
        self._router = f"{self._tag}r"
        self._numbers = {name: number for number, name in enumerate(names, 1)}
        self._cuts: list[tuple[str, ...]] = []

    def address(self, name: str) -> str:
        """Where a name is."""
        own = {CLIENTS: "0.2", OBJECTS: "0.3"}
        return f"{self._net}.{own.get(name) or f'{self._numbers[name]}.2'}"

    def under(self, name: str) -> list[str]:
        """The command that runs another one there."""
        return ["ip", "netns", "exec", self._namespace(name)]

    def cut(self, one: str, other: str) -> None:
        """Lose what either sends to the other."""
        self.cut_one_way(one, other)
        self.cut_one_way(other, one)

    def cut_one_way(self, source: str, target: str) -> None:
        """Lose what `source` sends to `target`."""
        rule = ("from", self.address(source), "to", self.address(target), "blackhole")
        _ip("-n", self._router, "rule", "add", *rule)
        self._cuts.append(rule)

    def mend(self) -> None:
        """Lose nothing any more."""
        while self._cuts:
            _ip("-n", self._router, "rule", "del", *self._cuts.pop())

    def drop_connections(self, name: str) -> int:
        """Lose all packets of the connections that a namespace has now, as when a NAT forgets them. New ones work.

        Returns their number. Needs "nftables".
        """
        listing = [*self.under(name), "ss", "--no-header", "--tcp", "--numeric", "--ipv4", "state", "established"]
        lines = subprocess.run(listing, check=True, capture_output=True, text=True).stdout.splitlines()
        rules = []
        for line in lines:
            near, far = [end.split(":") for end in line.split()[2:4]]
            for source, target in [(near, far), (far, near)]:
                rules.append("ip saddr {} tcp sport {} ip daddr {} tcp dport {} drop;".format(*source, *target))
        chain = f"type filter hook forward priority 0; {' '.join(rules)}"
        _ip("netns", "exec", self._router, "nft", f"table ip nat_box {{ chain forgotten {{ {chain} }}; }}")
        return len(lines)

    def limit_rate_to(self, name: str, kbit_per_s: int) -> None:
        """Slow down all that is sent to a namespace. Needs "nftables"."""
        wire = f"{self._tag}a{self._numbers[name]}"
        bucket = ("tbf", "rate", f"{kbit_per_s}kbit", "burst", "16kb", "latency", "300ms")
        _ip("netns", "exec", self._router, "tc", "qdisc", "replace", "dev", wire, "root", *bucket)

    def _namespace(self, name: str) -> str:
        return f"{self._tag}n{self._numbers[name]}"

    def _join(self, namespace: str | None, number: int) -> None:
        """A wire from the router to a namespace, None for the machine's own."""
        ours, theirs = f"{self._tag}a{number}", f"{self._tag}b{number}"
        there = () if namespace is None else ("-n", namespace)
        _ip("link", "add", ours, "netns", self._router, "type", "veth", "peer", "name", theirs,
            *(() if namespace is None else ("netns", namespace)))  # fmt: skip
        _ip("-n", self._router, "addr", "add", f"{self._net}.{number}.1/24", "dev", ours)
        _ip("-n", self._router, "link", "set", ours, "up")
        _ip(*there, "addr", "add", f"{self._net}.{number}.2/24", "dev", theirs)
        _ip(*there, "link", "set", theirs, "up")
        _ip(*there, "route", "add", f"{self._net}.0.0/16", "via", f"{self._net}.{number}.1")

    def __enter__(self) -> Self:
        try:
            _ip("netns", "add", self._router)
        except subprocess.CalledProcessError as error:
            pytest.skip(f"this machine gives no network namespaces: {error.stderr.decode()}")
        try:
            forward = "echo 1 >/proc/sys/net/ipv4/ip_forward"
            subprocess.run(["ip", "netns", "exec", self._router, "sh", "-c", forward], check=True)
            self._join(None, 0)
            _ip("addr", "add", f"{self.address(OBJECTS)}/24", "dev", f"{self._tag}b0")
            for name, number in self._numbers.items():
                _ip("netns", "add", self._namespace(name))
                _ip("-n", self._namespace(name), "link", "set", "lo", "up")
                self._join(self._namespace(name), number)
        except BaseException:
            self._remove()
            raise
        return self

    def _remove(self) -> None:
        for namespace in (self._router, *map(self._namespace, self._numbers)):
            with suppress(subprocess.CalledProcessError):  # the wires go with their namespaces
                _ip("netns", "del", namespace)

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._remove()


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True)
