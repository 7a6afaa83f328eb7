"""The programs and customers of examples/bank, and the audit of its books."""

import os
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from contextlib import closing
from decimal import Decimal
from itertools import accumulate, count
from random import Random
from threading import Event, Lock

from tests.integration.broker import environment

SEED = int(os.environ.get("BANK_SEED", "1"))
ACCOUNTS = ["ada.EUR", "bob.USD", "eve.EUR"]
DOLLAR_RATES = [Decimal("0.8"), Decimal("0.5")]
GROUPS = ["transfers", "balances"]
TELLER = ["bank.teller"]
WORKER = ["logmq", "worker", "bank:create_app", "--concurrency", "4", "--log-level", "error"]


class Program:
    """A process that is started again whenever it is killed."""

    def __init__(self, arguments, directory, address):
        self._command = [sys.executable, "-m", *arguments]
        self._options = {"cwd": directory, "env": environment({"BROKER": address}), "bufsize": 0}
        self._replacing = Lock()
        self._process = self._start()

    def _start(self):
        return subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **self._options)

    def ask(self, line):
        """The answer to a line, which is repeated if the process is killed before it answers."""
        while True:
            with self._replacing:
                process = self._process
                process.stdin.write(f"{line}\n".encode())
                answers = os.fdopen(os.dup(process.stdout.fileno()))  # `restart` closes the original
            with answers:
                if answer := answers.readline():
                    return answer.split()[1]
            assert process.wait() == -9

    def restart(self):
        with self._replacing:
            self.close()
            self._process = self._start()

    def close(self):
        with self._process:
            self._process.kill()


class Customers:
    """Keep the tellers busy. Withdrawals outweigh deposits, so tellers often compete for an account's last money."""

    def __init__(self, pause_s=0.01):
        self._pause_s = pause_s
        self.outcomes = {}
        """By the line of each operation."""
        self.have_left = Event()

    def have_exchanged(self):
        """Whether a transfer between two currencies has succeeded. Many are refused, depending on their order."""
        outcomes = self.outcomes.copy()
        return any("EUR" in line and "USD" in line and outcome == "done" for line, outcome in outcomes.items())

    def visit(self, teller, name):
        rng = Random(f"{SEED} {name}")
        for number in count():
            if self.have_left.is_set():
                return
            verb = rng.choice(["deposit", "deposit", "withdraw", "withdraw", "transfer", "transfer"])
            accounts = rng.sample(ACCOUNTS, 2 if verb == "transfer" else 1)
            cents = rng.randrange(100, 700 if verb == "deposit" else 1000)
            line = f"{name}-{number} {verb} {cents} {' '.join(accounts)}"

            outcome = teller.ask(line)
            if outcome == "done" and rng.random() < 0.1:
                assert teller.ask(line) == "done"
            self.outcomes[line] = outcome
            time.sleep(self._pause_s)  # workers must keep up, or the test would take long to end


def read_histories(mq):
    """The entries of each account by their ids, in order."""
    histories = {account: {} for account in ACCOUNTS}
    for event in mq.topic("accounts", dict).read():
        id = event.headers["logmq-job-dedup-id"]
        assert id not in histories[event.key], f"{id} was applied twice"
        histories[event.key][id] = event.value
    return histories


def read_balances(examples):
    with closing(sqlite3.connect(examples / "balances.db", timeout=60)) as database:
        if not database.execute("SELECT * FROM sqlite_master WHERE name = 'balances'").fetchall():
            return {}
        return dict(database.execute("SELECT account, cents FROM balances"))


def has_handled_all(mq):
    """Whether both groups have finished all events. Transfers add events, so the end must stay where it was."""
    accounts = mq.topic("accounts")
    end = len(list(accounts.read()))
    queues = [mq.queue(group, accounts).info() for group in GROUPS]
    is_idle = not any(queue.ready or queue.running or queue.delayed or queue.waiting for queue in queues)
    return is_idle and len(list(accounts.read())) == end


def expected_amounts(outcomes):
    """The amounts that each entry may have, by account and id. That of a credit depends on the rate at the time."""
    amounts = {}
    for line, outcome in outcomes.items():
        operation, verb, cents, account, *targets = line.split()
        if outcome == "refused":
            continue
        amounts[account, operation] = [int(cents) if verb == "deposit" else -int(cents)]
        for target in targets:
            prices = [{"EUR": 1, "USD": rate} for rate in DOLLAR_RATES]
            converted = [Decimal(cents) * price[account[-3:]] / price[target[-3:]] for price in prices]
            amounts[target, f"credit/{account}/{operation}"] = [int(amount) for amount in converted]
    return amounts


def check_books(histories, outcomes, balances):
    for account, history in histories.items():
        running = list(accumulate(entry["cents"] for entry in history.values()))
        assert min(running) >= 0, f"{account} was overdrawn"
        assert balances[account] == running[-1], f"the projection of {account} differs from its history"

    entries = {(account, id): entry["cents"] for account in ACCOUNTS for id, entry in histories[account].items()}
    expected = expected_amounts(outcomes)
    assert entries.keys() == expected.keys()
    assert [id for id, cents in entries.items() if cents not in expected[id]] == []

    rates_used = {expected[id].index(cents) for id, cents in entries.items() if len(set(expected[id])) > 1}
    assert rates_used == {0, 1}
    assert Counter(outcomes.values()).keys() == {"done", "refused"}
