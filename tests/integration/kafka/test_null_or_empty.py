"""Java's client leaves some names, ids and lists empty where other clients leave them null."""

import subprocess
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.java_program import JavaProgram

pytestmark = [pytest.mark.slow, pytest.mark.needs("java-jars"), pytest.mark.timeout(200)]

RESULTS = """\
pattern: [eu.orders, us.orders]
names after the pattern: [audit]
remove all members: null
all offsets: 3
no offsets: {g={}}
all share offsets: {s={}}
all settings: delete
default settings: 0
all replicas: true
one replica: [audit-0-0]
all elections: {}
all reassignments: {}
all users: {}
all quotas: {}
all transactions: []
no assignments: null
describe by id: audit
delete by id: null
describe by an unknown id: UnknownTopicIdException
"""


def test_java_subscribes_by_pattern_and_asks_by_id(tmp_path: Path, broker: BrokerProcess) -> None:
    command = JavaProgram("java", "NullOrEmpty", tmp_path).command(f"127.0.0.1:{broker.port}")
    assert subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout == RESULTS
