"""examples/bank keeps its books while its broker, tellers and workers are killed. `make lint` checks its types."""

import os
import re
import sqlite3
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from decimal import Decimal
from pathlib import Path
from random import Random
from shutil import copytree

import pytest
from tests.integration.broker import BrokerProcess, run
from tests.integration.python.bank import (
    DOLLAR_RATES,
    SEED,
    TELLER,
    WORKER,
    Customers,
    Program,
    check_books,
    has_handled_all,
    read_balances,
    read_histories,
)
from tests.needs import ROOT
from tests.support.ports import free_ports
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.slow


@pytest.fixture
def examples(tmp_path):
    """A copy of the directory, in which the bank can keep its database."""
    copytree(ROOT / "examples" / "bank", tmp_path / "examples" / "bank")
    return tmp_path / "examples"


class Broker:
    """A broker that comes back at the same address."""

    def __init__(self, data_dir):
        (port,) = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        self._arguments = data_dir, f"--port={port}", "--share-record-lock-duration-ms=1s"
        self._process = BrokerProcess(*self._arguments)

    def restart(self):
        self.close()
        self._process = BrokerProcess(*self._arguments)

    def close(self):
        self._process.kill()
        assert "Traceback" not in self._process.output.text


def wait_for_change(examples, balances, timeout_s=90):
    until(lambda: read_balances(examples) != balances, timeout_s)


def test_the_books_balance_after_every_part_was_killed(examples, tmp_path):
    print("BANK_SEED", SEED)
    rng = Random(SEED)
    customers = Customers()

    with ExitStack() as stack:
        broker = stack.enter_context(closing(Broker(tmp_path / "data")))
        mq = stack.enter_context(logmq.Client(broker.address))
        mq.create_topic("rates", settings={"cleanup.policy": "compact"})
        rates = mq.topic("rates", Decimal)
        rates.send(Decimal(1), key="EUR")
        rates.send(DOLLAR_RATES[0], key="USD")

        threads = stack.enter_context(ThreadPoolExecutor())
        tellers = [stack.enter_context(closing(Program(TELLER, examples, broker.address))) for _ in range(3)]
        workers = [stack.enter_context(closing(Program(WORKER, examples, broker.address))) for _ in range(2)]
        stack.callback(customers.have_left.set)
        visits = [threads.submit(customers.visit, teller, f"t{number}") for number, teller in enumerate(tellers)]

        def wait_for_operations(operation_count):
            goal = len(customers.outcomes) + operation_count
            until(lambda: len(customers.outcomes) >= goal or any(visit.done() for visit in visits))
            for visit in visits:
                assert not visit.done(), visit.exception()

        wait_for_operations(50)
        until(customers.have_exchanged)
        rates.send(DOLLAR_RATES[1], key="USD")
        for victim in rng.sample([broker, *rng.sample(tellers, 2), *workers], 5):
            wait_for_operations(rng.randrange(5, 30))
            wait_for_change(examples, read_balances(examples))  # so that workers are busy too
            victim.restart()

        # The moment between an effect and its acknowledgement is too short to hit by chance.
        wait_for_change(examples, read_balances(examples))
        with closing(sqlite3.connect(examples / "balances.db", timeout=60)) as database:
            database.execute("BEGIN IMMEDIATE")  # holds up the projection
            wait_for_operations(10)
            broker.close()
            before = read_balances(examples)
        with suppress(AssertionError):  # on a busy machine, its handlers may have given up waiting
            wait_for_change(examples, before, timeout_s=3)
        for victim in [*workers, broker]:
            victim.restart()
        wait_for_operations(10)

        customers.have_left.set()
        for visit in visits:
            visit.result()
        until(lambda: has_handled_all(mq), pause_s=0.2)
        check_books(read_histories(mq), customers.outcomes, read_balances(examples))


def test_the_readme_shows_what_its_commands_print(logmq_own_broker, examples):
    (session,) = re.findall(r"```console\n(.*?)```", (examples / "bank" / "README.md").read_text(), re.DOTALL)
    commands = [line.removeprefix("$ ") for line in session.splitlines() if line.startswith("$ ")]
    printed = [line for line in session.splitlines() if not line.startswith("$ ")]

    variables = dict.fromkeys(["BROKER", "LOGMQ_SERVER"], logmq_own_broker.address)
    variables["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    code, output = run(["sh", "-ec", "\n".join(commands)], cwd=examples, variables=variables)
    assert (code, output.splitlines()) == (0, printed)
