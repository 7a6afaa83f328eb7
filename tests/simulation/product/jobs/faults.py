"""What goes wrong with brokers, the object store, the network and workers. Each fault returns when it is over."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from tests.simulation.product.brokers import Host
from tests.simulation.product.jobs.application import Application, Worker
from tests.simulation.product.jobs.events import POLLER
from tests.simulation.product.jobs.history import History, Period
from tests.simulation.product.jobs.program import Step
from tests.simulation.product.simulation import Simulation


class Faults:
    def __init__(self, simulation: Simulation, application: Application, history: History) -> None:
        self._simulation = simulation
        self._network = simulation.network
        self._random = simulation.random
        self._application = application
        self._history = history

    async def do(self, step: Step) -> None:
        fault = getattr(self, "_" + step.action.replace(" ", "_"))
        if not step.action.endswith("worker"):
            await fault(step.seconds)
        elif self._application.workers:
            await fault(self._random.choice(self._application.workers), step.seconds)

    @contextmanager
    def during(self, kind: str, subject: str) -> Iterator[None]:
        history = self._history
        history.faults.append(period := Period(kind, subject, history.now_s()))
        history.note(f"FAULT {kind}: {subject}")
        yield
        period.ended_s = history.now_s()
        history.note(f"over: {kind}")

    async def _wait_for_a_long_run(self) -> None:
        """Most jobs are too short to have their locks renewed. This waits a few seconds for one that is not."""
        history = self._history
        for _ in range(50):
            started_by_s = history.now_s() - history.settings.lock_s / 2
            runs = [run for job in history.jobs for run in job.runs if run.outcome == "running"]
            if any(run.started_s < started_by_s for run in runs):
                return
            await asyncio.sleep(0.1)

    # -- brokers -------------------------------------------------------------------------------------------------------

    async def _restart(self, seconds: float) -> None:
        with self.during("restart", (host := self._choose_host()).name):
            await host.restart(seconds / 4)

    async def _kill_broker(self, seconds: float) -> None:
        with self.during("kill", (host := self._choose_host()).name):
            await host.kill(seconds / 4)

    async def _cut_power(self, seconds: float) -> None:
        with self.during("power cut", (host := self._choose_host()).name):
            await host.cut_power(seconds / 2)

    async def _freeze_broker(self, seconds: float) -> None:
        await self._wait_for_a_long_run()
        with self.during("freeze", (host := self._choose_host()).name):
            await host.freeze(seconds)

    async def _stall_storage(self, seconds: float) -> None:
        with self.during("stalled storage", "brokers"):
            await self._simulation.stall_storage(seconds)

    async def _full_disk(self, seconds: float) -> None:
        """Only for a single broker. Files cannot grow, except into the space that the broker frees."""
        disk = self._choose_host().disk
        with self.during("full disk", "brokers"):
            disk.capacity = sum(disk.sizes().values())
            await asyncio.sleep(seconds)
            self._choose_host().disk.capacity = None

    async def _cut_off_broker(self, seconds: float) -> None:
        """Clients and other brokers cannot reach it, while it still reaches etcd and the object store."""
        with self.during("cut off", (host := self._choose_host()).name):
            self._network.cut_off(host.party, seconds)
            await asyncio.sleep(seconds)

    def _choose_host(self) -> Host:
        return self._random.choice(self._simulation.hosts)

    # -- the object store ----------------------------------------------------------------------------------------------

    async def _refuse_writes(self, seconds: float) -> None:
        faults = self._simulation.services.faults
        with self.during("refused writes", "the object store"):
            faults.refuses_writes = True
            await asyncio.sleep(seconds)
            faults.refuses_writes = False

    async def _slow_store(self, seconds: float) -> None:
        faults = self._simulation.services.faults
        with self.during("slow and lossy", "the object store"):
            faults.store_delay_s += 0.3
            faults.lost_reply = 0.05
            await asyncio.sleep(seconds)
            faults.store_delay_s -= 0.3
            faults.lost_reply = 0

    # -- clients -------------------------------------------------------------------------------------------------------

    async def _lose_answers(self, seconds: float) -> None:
        party = self._random.choice(self._application.parties())
        with self.during("lost answers", party.name):
            self._network.lose_answers(party, min(seconds, 3))
            await asyncio.sleep(min(seconds, 3))

    async def _drop_connections(self, seconds: float, *, by_proxy: bool = False) -> None:
        """No kernel gives them up, so the client has to recover by itself within this time."""
        party = self._random.choice(self._application.parties())
        with self.during("dropped connections", party.name):
            if party.name == POLLER:  # it is not LogMQ's client, and needs a timeout of its own
                self._network.drop_connections(party, seconds, by_proxy=by_proxy)
            else:
                self._network.drop_connections(party, by_proxy=by_proxy)
            await asyncio.sleep(seconds)

    async def _forget_connections(self, seconds: float) -> None:
        await self._drop_connections(seconds, by_proxy=True)

    async def _slow_link(self, seconds: float) -> None:
        party = self._random.choice(self._application.parties())
        with self.during("slow link", party.name):
            self._network.limit_rate(party, 8_000)
            await asyncio.sleep(seconds)
            self._network.limit_rate(party, 0)

    async def _stop_worker(self, worker: Worker, seconds: float) -> None:
        """It happens among the faults, but excuses nothing."""
        await self._application.wait_for_long_job(worker, seconds / 3)
        await self._application.stop_worker(worker)
        self._application.start_worker(worker.queues)

    async def _kill_worker(self, worker: Worker, seconds: float) -> None:
        silence_s = self._random.choice([0, seconds])
        with self.during("kill", worker.party.name):
            self._application.kill_worker(worker, silence_s)
            self._application.start_worker(worker.queues)
            await asyncio.sleep(silence_s)

    async def _freeze_worker(self, worker: Worker, seconds: float) -> None:
        with self.during("freeze", worker.party.name):
            worker.party.freeze()
            await asyncio.sleep(seconds)
            worker.party.thaw()

    async def _drop_connections_of_worker(self, worker: Worker, seconds: float) -> None:
        await self._wait_for_a_long_run()
        with self.during("dropped connections", worker.party.name):
            self._network.drop_connections(worker.party, seconds)
            await asyncio.sleep(seconds)

    async def _cut_off_worker(self, worker: Worker, seconds: float) -> None:
        with self.during("cut off", worker.party.name):
            self._network.cut_off(worker.party, seconds)
            await asyncio.sleep(seconds)
