"""Clients of all protocols come and go for a long time, and the broker's use of resources does not grow."""

from pathlib import Path

import pytest
from tests.faults.resources import JOURNAL_COUNT_MAX, growth, most
from tests.faults.soak import FLAGS, Soak
from tests.integration.broker import MIB, BrokerProcess

SEED = 1729


def soak(data_dir: Path, duration_s: float, interval_s: float, memory_growth_max: int) -> None:
    print(f"seed {SEED}")
    with BrokerProcess(data_dir, *FLAGS) as broker:
        clients = Soak(broker, SEED)
        samples = clients.run(duration_s, interval_s)
        grown = growth(samples)
        print(f"{duration_s:.0f} s, visits: {dict(clients.visits)}")
        assert len(clients.visits) == 7, "some kind of client never came"
        assert grown.memory_bytes < memory_growth_max
        assert grown.open_files.total() < 40
        assert grown.disk_bytes < 8 * MIB
        assert most(samples).journal_bytes <= JOURNAL_COUNT_MAX * 8 * MIB
        warnings = [record for record in broker.output.records() if record["level"] in {"error", "critical"}]
        assert warnings == []


@pytest.mark.slow
def test_a_short_soak_serves_all_clients_without_leaks(tmp_path: Path) -> None:
    """For ten seconds every kind of client is served, nothing unexpected is logged, and no resource grows without
    bound."""
    soak(tmp_path / "data", 10.0, 0.1, 48 * MIB)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_a_ten_minute_soak_leaks_no_resources(tmp_path: Path) -> None:
    """After ten minutes the use of memory, descriptors and disk is as it was halfway."""
    soak(tmp_path / "data", 600.0, 1.0, 8 * MIB)
