"""Rounds of load on one growing data directory, each ended by a kill or a power cut.

After each restart every acknowledged message must be at its offset, each client's order kept, nothing there that was
not sent, nothing lost that a reader has seen, and the files must consist of frames only.

The clients end with each round, unlike those of `together/campaign.py` outlive their broker.
"""

import shutil
import socket
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Protocol

from tests.faults.ledger import Ledger
from tests.faults.load import Committer, Follower, Peer, Sender, drive, take_the_last
from tests.integration.broker import BrokerProcess, logmq

TOPICS = ["a", "b", "c"]
FLAGS = ["--segment-size-bytes=1MiB", "--checkpoint-interval-ms=1s", "--journal-file-size-bytes=8MiB"]


class Ending(Protocol):
    """How a round ends."""

    @property
    def sync_modes(self) -> Sequence[str]:
        """The sync modes in which it must not lose anything acknowledged; rounds alternate between them."""
        ...

    @property
    def leaves_doubt(self) -> bool:
        """Whether a commit may reach the disk without the one before it. The next start sets it aside."""
        ...

    def strike(self, broker: BrokerProcess) -> None:
        """End the broker's process, and leave the disk ready for the next one."""
        ...


class Kill:
    """kill -9. It loses nothing acknowledged in any mode, as the page cache outlives the process."""

    sync_modes = ("always", "20ms", "always", "never")
    leaves_doubt = False

    def strike(self, broker: BrokerProcess) -> None:
        """Kill it."""
        broker.kill()


def free_port(rng: Random) -> int:
    """A free port below the range that the system assigns to clients, so that it stays free between rounds."""
    while True:
        port = rng.randrange(20_000, 32_000)
        with socket.socket() as probe, suppress(OSError):
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("127.0.0.1", port))
            return port


class Campaign:
    """A data directory, the answers of clients, and rounds of load that end with `ending`."""

    def __init__(self, data_dir: Path, seed: int, ending: Ending) -> None:
        self._data_dir = data_dir
        self._rng = Random(seed)
        self._ending = ending
        self._ledger = Ledger()
        self._followers: Sequence[Follower] = ()
        self._topics: list[str] = []
        self._committer: Committer | None = None
        self.interrupted_starts = 0

    @property
    def message_count(self) -> int:
        """The number of acknowledged messages."""
        return self._ledger.message_count

    def run(self, round_count: int) -> None:
        """Run the rounds, then check everything from the start, also with `logmq verify`."""
        for round in range(round_count):
            self._play(round, self._ending.sync_modes[round % len(self._ending.sync_modes)])
        with self._start() as broker:
            self._check(broker)
        self._ledger.check_all(self._data_dir)
        if self._ending.leaves_doubt:  # as an operator would, who has seen that the logs lack nothing
            for path in self._data_dir.glob("*.torn"):
                path.unlink()
        code, words = logmq("verify", "--data-dir", str(self._data_dir))
        assert code == 0, words

    def _start(self, *flags: str, await_ready: bool = True) -> BrokerProcess:
        return BrokerProcess(self._data_dir, *flags, *FLAGS, await_ready=await_ready)

    def _play(self, round: int, mode: str) -> None:
        if self._rng.random() < 0.25:
            self._interrupt_a_start()
        with self._start(f"--sync={mode}") as broker:
            if round == 0:
                assert broker.ask(*[b"CREATE %b" % topic.encode() for topic in TOPICS]) == [b"OK"] * len(TOPICS)
            self._check(broker)
            self._load(broker, round)

    def _interrupt_a_start(self) -> None:
        """End a broker during its recovery, or shortly before or after."""
        broker = self._start(await_ready=False)
        try:
            broker.wait(self._rng.uniform(0.15, 0.5))
        except TimeoutError:
            self.interrupted_starts += 1
        finally:
            self._ending.strike(broker)

    def _load(self, broker: BrokerProcess, round: int) -> None:
        """Let clients send as fast as they can until the round ends."""
        rng, port = self._rng, broker.port
        fresh = f"new-{round}"  # a topic that these messages create
        shares = [[TOPICS[0]], [TOPICS[1]], [TOPICS[2]], TOPICS, [*TOPICS[:1], fresh], [fresh]]
        senders = [Sender(port, round, client, topics, rng) for client, topics in enumerate(shares)]
        followers = [Follower(port, topic, self._ledger.checked_end(topic)) for topic in TOPICS]
        committer = Committer(port, TOPICS[0], self._committer)
        peers: list[Peer] = [*senders, *followers, committer]
        # Now and then long enough to fill a journal file and to make a checkpoint under load.
        drive(peers, rng.uniform(0.0, 0.1 if rng.random() < 0.9 else 0.8))
        self._ending.strike(broker)
        take_the_last(peers)
        self._ledger.take(senders)
        self._followers, self._topics = followers, [*TOPICS, fresh]
        self._committer = committer

    def _check(self, broker: BrokerProcess) -> None:
        self._ledger.check(broker, self._topics, self._followers)
        if self._committer is not None and self._committer.acknowledged:
            (answer,) = broker.ask(b"COMMITTED g %b" % TOPICS[0].encode())
            committed = int(answer.removeprefix(b"OFFSET "))
            assert self._committer.acknowledged <= committed <= self._committer.sent


def play(data_dir: Path, seed: int, round_count: int, ending: Ending) -> None:
    """Run a campaign from a seed; its data directory is kept if it fails."""
    print(f"seed {seed}, data in {data_dir}")
    campaign = Campaign(data_dir, seed, ending)
    campaign.run(round_count)
    size = sum(path.stat().st_size for path in data_dir.iterdir())
    print(f"{round_count} rounds under load, {campaign.interrupted_starts} starts interrupted;")
    print(f"{campaign.message_count} messages acknowledged and found, {size / 1e6:.0f} MB")
    shutil.rmtree(data_dir)
