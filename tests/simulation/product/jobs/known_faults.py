"""The faults that the product is known to have. The campaign tolerates these violations, and no others.

Each has a scenario that must still show it, so whoever fixes a fault has to delete its entry. Keep each test for a
fault as narrow as its cause, since it hides every violation that it matches.
"""

from collections.abc import Callable
from typing import NamedTuple

from tests.simulation.product.jobs.facts import Facts
from tests.simulation.product.jobs.history import History
from tests.simulation.product.jobs.model import Violation
from tests.simulation.product.jobs.scenarios import Scenario


class KnownFault(NamedTuple):
    name: str
    scenario: Scenario
    rules: tuple[str, ...]
    explains: Callable[[Facts, Violation], bool]


KNOWN_FAULTS: list[KnownFault] = []


def known(*rules: str, scenario: Scenario) -> Callable[[Callable[[Facts, Violation], bool]], None]:
    return lambda explains: KNOWN_FAULTS.append(KnownFault(explains.__name__, scenario, rules, explains))


def known_fault_of(violation: Violation, history: History) -> KnownFault | None:
    facts = Facts(history)
    return next((one for one in KNOWN_FAULTS if violation.rule in one.rules and one.explains(facts, violation)), None)
