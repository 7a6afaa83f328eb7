"""The one rule by which LogMQ tells a dead connection from a slow one (docs/adr/0040-connections.md).

1. Bytes that move are progress. A timeout counts only the time without progress.
2. After `SILENCE_S` without progress, the peer is probed on a new connection. All waits for it share the probe.
3. If the peer answers there and the old connection stays silent, that is given up, and so are its idle siblings.

If the kernel's packets go unanswered, step 3 is certain. Otherwise it is a guess, since a slow peer looks like a proxy
that has forgotten the connection. Only a request that may be repeated is given up on a guess, and each guess makes
the next one wait five times as long.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from math import inf
from typing import Any

from msgspec import Struct

from logmq.runtime.background import Tasks
from logmq.runtime.clock import monotonic
from logmq.runtime.tcp import Traffic, send_keepalives, traffic_of

SILENCE_S = 2.0
"""How long a connection may make no progress before its peer is probed, and the least time between two probes."""
POLL_S = 2.0
"""The longest that a long poll should ask to be held, so that a drop behind a proxy is found within five seconds."""
LOOK_S = 0.5
"""How often the kernel is asked about a wait. A shorter wait costs no system call."""
PROBE_TIMEOUT_S = 3.0
_GRACE_MIN_S = 0.1
_SIBLING_PATIENCE_S = 1.0
_PATIENCE_FACTOR = 5
_CALM_S = 10.0
"""Guesses about a peer are forgotten once no wait for it has been silent for this long."""
PROXY_BYTES_PER_S = 50_000
"""The lowest rate at which a proxy is expected to pass on what it has acknowledged."""
TIMER_MIN_S = 0.002

DEAD = "it has gone silent, although new connections work"


class Wait(Struct, eq=False):
    """A wait for an answer on one connection."""

    address: Any
    """The peer, as the probe takes it. Hashable."""
    since_s: float
    """When it began or last made progress, by `clock.monotonic`. Set it when a part of the answer arrives."""
    timeout_s: float
    """For how long it may make no progress, including `hold_s`."""
    give_up: Callable[[str], None]
    """Ends the wait and its connection, and gets the reason. To wake a thread, shut its socket down."""
    socket: Any = None
    """Anything with `getsockopt`. Without it, progress shows only in `since_s`, and every verdict is a guess."""
    size: int = 0
    """The bytes of the request, which a proxy may need time to pass on."""
    hold_s: float = 0.0
    """For how long the peer may hold its answer on purpose. With `inf`, it is never given up on a guess."""
    subject: Any = None
    """What is waited for, if the owner wants to note that."""
    doubted_s: float = -inf
    """When its connection, or a sibling of that, was last found dead."""
    is_last_chance: bool = False
    """Whether nobody can repeat the request. It is then given up only if a packet sent after the probe is lost too."""
    moved_s: float = -inf
    """When the kernel last showed progress."""
    traffic: Traffic | None = None
    """What the watchdog saw at its last look."""
    doubted_retry_count: int = 0
    """The kernel's count when the probe was answered."""

    @property
    def is_doubted(self) -> bool:
        """Whether it has made no progress since `doubted_s`, and so needs no probe of its own."""
        return self.since_s <= self.doubted_s


class _Peer(Struct):
    """What is remembered about a peer while waits for it are silent."""

    silent_s: float
    probed_s: float = -inf
    patience_s: float = SILENCE_S


class Watchdog:
    """Applies the rule to many waits with one timer. Use it on its event loop only.

    `probe(address)` returns once the peer has answered on a new connection, if only with a refusal, and raises
    otherwise. `drop_idle(address)` discards the idle connections to a peer, just before a dead one is given up.
    """

    def __init__(
        self, probe: Callable[[Any], Awaitable[object]], drop_idle: Callable[[Any], None] = lambda _: None
    ) -> None:
        self._probe = probe
        self._drop_idle = drop_idle
        self._waits: set[Wait] = set()
        self._peers: dict[Any, _Peer] = {}
        self._probes = Tasks()
        self._timer: asyncio.TimerHandle | None = None
        self._due_s = inf

    def watch(self, wait: Wait) -> None:
        """Watch a wait until `forget` is called, or it is given up."""
        self._waits.add(wait)
        if (due_s := wait.since_s + min(wait.timeout_s, LOOK_S)) < self._due_s:
            self._wake_at(due_s)

    def forget(self, wait: Wait) -> None:
        """Note that a wait is over."""
        self._waits.discard(wait)

    @asynccontextmanager
    async def watching(
        self,
        address: Any,
        timeout_s: float,
        error: Callable[[str], Exception],
        *,
        socket: Any = None,
        size: int = 0,
        hold_s: float = 0.0,
    ) -> AsyncIterator[Wait]:
        """Watch a block. If it is given up, it is cancelled, and raises the `error` for the reason."""
        reasons: list[str] = []

        def give_up(reason: str) -> None:
            reasons.append(reason)
            scope.reschedule(0)

        wait = Wait(address, monotonic(), timeout_s, give_up, socket, size, hold_s)
        try:
            async with asyncio.timeout(None) as scope:
                self.watch(wait)
                yield wait
        except TimeoutError:
            raise error(reasons[0] if reasons else "timed out") from None
        finally:
            self.forget(wait)

    async def close(self) -> None:
        """Stop watching the current waits."""
        self._waits.clear()
        self._peers.clear()
        self._wake_at(inf)
        await self._probes.cancel()

    def _wake_at(self, due_s: float) -> None:
        """Set the timer for the next check, in place of any earlier one. An infinite time sets none."""
        if self._timer is not None:
            self._timer.cancel()
        self._due_s = due_s
        delay_s = max(TIMER_MIN_S, due_s - monotonic())
        self._timer = None if due_s == inf else asyncio.get_running_loop().call_later(delay_s, self._check)

    def _check(self) -> None:
        now_s = monotonic()
        self._look([wait for wait in self._waits if wait.traffic or now_s >= wait.since_s + LOOK_S / 2], now_s)
        late = [wait for wait in self._waits if now_s >= wait.since_s + wait.timeout_s]
        self._give_up({wait: f"no answer within {wait.timeout_s:.3g} s" for wait in late})
        doubted = [wait for wait in self._waits if wait.is_doubted and not wait.is_last_chance]
        self._give_up({wait: DEAD for wait in doubted if _seems_dead(wait, _SIBLING_PATIENCE_S, now_s)})
        self._start_probes(now_s)
        self._wake_at(min((min(wait.since_s + wait.timeout_s, now_s + LOOK_S) for wait in self._waits), default=inf))

    def _look(self, waits: Sequence[Wait], now_s: float) -> None:
        """Note the progress that the kernel has seen, even while this process was frozen."""
        found = {socket: traffic_of(socket) for socket in {wait.socket for wait in waits} - {None}}
        for wait in waits:
            if wait.socket is not None:
                _note_traffic(wait, found[wait.socket], now_s)

    def _start_probes(self, now_s: float) -> None:
        self._peers = {address: peer for address, peer in self._peers.items() if now_s < peer.silent_s + _CALM_S}
        for wait in self._waits:
            if wait.is_doubted or not _seems_dead(wait, SILENCE_S, now_s):
                continue
            peer = self._peers.setdefault(wait.address, _Peer(now_s))
            peer.silent_s = now_s
            if now_s >= peer.probed_s + SILENCE_S and _seems_dead(wait, peer.patience_s, now_s):
                peer.probed_s = inf  # until this probe ends
                self._probes.start(self._judge(wait.address, peer))

    async def _judge(self, address: Any, peer: _Peer) -> None:
        began_s = monotonic()
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                await self._probe(address)
            # If the peer, the network or this process has only just come back, the answers are about to arrive.
            await asyncio.sleep(min(max(_GRACE_MIN_S, monotonic() - began_s), SILENCE_S))
        except Exception:  # whatever the failure, a new connection would be no better
            return
        finally:
            peer.probed_s = began_s

        waits = [wait for wait in self._waits if wait.address == address and not wait.is_doubted]
        self._look(waits, monotonic())
        dead = [wait for wait in waits if _seems_dead(wait, peer.patience_s, began_s)]
        if not dead:
            return
        if not any(map(_is_unanswered, dead)):
            peer.patience_s *= _PATIENCE_FACTOR
        for wait in waits:
            wait.doubted_s = monotonic()
            wait.doubted_retry_count = wait.traffic.retry_count if wait.traffic else 0
        self._drop_idle(address)
        self._give_up({wait: DEAD for wait in dead if not wait.is_last_chance})

    def _give_up(self, reasons: dict[Wait, str]) -> None:
        for wait, reason in reasons.items():
            if wait in self._waits:
                self.forget(wait)
                wait.give_up(reason)


def _note_traffic(wait: Wait, traffic: Traffic, now_s: float) -> None:
    before = wait.traffic
    wait.traffic = traffic
    if before is None:
        if wait.is_last_chance:
            send_keepalives(wait.socket)
        return

    has_received = traffic.received_size > before.received_size
    if has_received or (before.is_sending and traffic.sent_mark != before.sent_mark):
        wait.since_s = wait.moved_s = now_s
    elif not before.is_sending:  # this request is out, and later ones are not its progress
        wait.traffic = traffic._replace(is_sending=False)

    if wait.hold_s == inf and not traffic.retry_count:
        wait.doubted_s = -inf
    elif wait.is_doubted and before.retry_count > wait.doubted_retry_count and _is_unanswered(wait):
        wait.is_last_chance = False  # it has had that chance


def _is_unanswered(wait: Wait) -> bool:
    return wait.traffic is not None and wait.traffic.unanswered_s >= SILENCE_S


def _seems_dead(wait: Wait, patience_s: float, now_s: float) -> bool:
    silence_s = now_s - wait.since_s
    if _is_unanswered(wait):
        return silence_s >= SILENCE_S
    return silence_s >= wait.hold_s + wait.size // PROXY_BYTES_PER_S + patience_s
