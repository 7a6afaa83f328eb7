"""Tests run with the time constants that users have, except those listed here.

Test timing in virtual time (tests/simulation), or move the clock (tests/support/moved_time.py).
"""

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]

_NAME = r"[A-Z_]+_M?S"
_DEFINITION = re.compile(rf"^({_NAME})(?::.*)? = ", re.MULTILINE)
_PATCH = re.compile(
    rf"""["'.]({_NAME})["']                 # an argument of setattr or patch, or a key of a table for them
    | \.({_NAME})(?=(?:,\ [\w.]+)*\ ?=[^=])  # an assignment
    | [(\ ]({_NAME})=[^=]                    # an argument of patch.multiple
    """,
    re.VERBOSE,
)

EXEMPT = {"tiny_limits.py", "planted_bugs.py", Path(__file__).name}
"""The models draw random limits and plant wrong ones on purpose."""

KEPT = {
    "the timer runs in a library's native code, whose clock cannot be moved": {
        "integration/backup/test_stores.py": "_REQUEST_TIMEOUT_S",
    },
    "the test is about an error's message, which is the same after the retries": {
        "integration/cluster/test_postgresql_services.py": "_START_TIMEOUT_S",
    },
    "on a busy machine, a real thread or server would miss this short deadline": {
        "faults/storm/application.py": "_GOODBYE_S",
        "integration/celery/test_transport.py": "ATTEMPT_MIN_S",
        "integration/cluster/conftest.py": "TIMEOUT_S SILENCE_S",
        "integration/databases/test_queries.py": "_SLOW_S",
        "integration/django/outbox_project/reports.py": "_REPORT_TIME_MAX_S",
        "integration/outbox/test_applications.py": "_REPORT_TIME_MAX_S",
        "integration/outbox/test_reports.py": "_REPORT_TIME_MAX_S",
        "integration/outbox/test_trees.py": "_TREE_WAIT_S _FLUSH_S",
        "integration/python/conftest.py": "ATTEMPT_MIN_S",
        "integration/python/results/test_job_lookups.py": "LOOKUP_TIME_MAX_S _FALL_BACK_AFTER_S",
        "integration/python/tasks/test_daily_work.py": "_LISTING_TIME_S",
        "integration/python/failures/test_task_failures.py": "_MOVE_WAIT_S JOB_SEARCH_TIME_S",
        "integration/cli/test_described_numbers.py": "COUNT_TIME_MAX_S",
    },
    "the test counts or orders the steps of real threads, which this timer would change at any moment": {
        "integration/celery/test_costs.py": (
            "_WAIT_MS _FALL_BACK_AFTER_S _TIME_MAX_S QUEUE_WRITE_DELAY_S _GATHER_S _HEAD_START_S"
        ),
        "integration/celery/test_read_ahead.py": "_WAIT_MS _FALL_BACK_AFTER_S _TIME_MAX_S _NEXT_TIME_MAX_S",
        "integration/python/workers/counted_worker.py": "_POLL_S _OPEN_CHECK_S",
        "integration/python/direct_calls.py": "SUSPICION_S _IDLE_S _FRESH_S",
        "integration/python/clients/test_closing_races.py": "_LINGER_S",
        "integration/python/results/test_direct_waits.py": "_WAIT_MS _FALL_BACK_AFTER_S",
        "integration/python/workers/test_job_streams.py": "HEARTBEAT_S",
        "integration/python/clients/test_thread_races.py": "_LINGER_S",
    },
    "it puts back the default, which a fixture has changed": {
        "integration/cluster/test_postgresql_services.py": "SILENCE_S",
        "simulation/backup/test_outage.py": "RETRY_S",
    },
    "it limits work, which takes no time on the test's clock": {
        "simulation/queues/campaign.py": "QUEUE_CATCH_UP_S",
        "unit/broker/queues/test_priorities.py": "QUEUE_CATCH_UP_S",
        "unit/broker/queues/test_summaries.py": "JOB_SEARCH_TIME_S",
        "unit/protocols/http/test_tasks.py": "JOB_SEARCH_TIME_S",
        "unit/protocols/http/test_reported_numbers.py": "COUNT_TIME_MAX_S",
        "unit/protocols/kafka/test_key_lookups.py": "_NEXT_TIME_MAX_S",
    },
    "in virtual time, it is the fault: a blocked timer, or a planted bug": {
        "simulation/cluster/test_failover.py": "HEDGE_AFTER_MIN_S",
        "simulation/product/test_long_stops.py": "_TIDY_INTERVAL_S",
        "simulation/queues/test_frozen_workers.py": "HEARTBEAT_S _REQUEST_INTERVAL_MIN_S",
        "simulation/queues/test_prefetch.py": "_REFRESH_S",
    },
    "it counts running time, which cannot be skipped, and hours of that would take minutes": {
        "simulation/product/test_long_stops.py": "OUTBOX_WAIT_MAX_MS UNRELEASED_TIME_MAX_MS",
    },
    "it is one of the tiny limits with which a random campaign reaches rare cases": {
        "simulation/backup/host.py": "RETRY_S",
        "simulation/product/index_files.py": "_PURGE_INTERVAL_S _SURVEY_DELAY_S",
        "simulation/product/test_key_order.py": "_KEPT_S",
        "simulation/queues/campaign.py": "BUNDLE_RETENTION_MIN_MS",
    },
}
"""By reason and file, the names of the constants."""


def time_constants() -> set[str]:
    sources = (TESTS.parent / "src").rglob("*.py")
    return {name for path in sources for name in _DEFINITION.findall(path.read_text("utf-8"))}


def patched_names(code: str) -> list[str]:
    lines = [line for line in code.splitlines() if "_S" in line or "_MS" in line]
    return ["".join(groups) for line in lines for groups in _PATCH.findall(line)]


def test_each_way_of_patching_is_found():
    code = """
        monkeypatch.setattr(module, "A_S", 0), patch("logmq.module._B_MS", 0), patch.multiple(module, C_S=0)
        module.D_S, module.E_S = 0, 0
        assert module.F_S == G_S
        H_S = 0
    """
    assert patched_names(code) == ["A_S", "_B_MS", "C_S", "D_S", "E_S"]


def test_only_the_listed_constants_are_patched():
    constants = time_constants()
    found = {
        (path.relative_to(TESTS).as_posix(), name)
        for path in TESTS.rglob("*.py")
        if path.name not in EXEMPT
        for name in constants.intersection(patched_names(path.read_text("utf-8")))
    }
    kept = {(file, name) for files in KEPT.values() for file, names in files.items() for name in names.split()}
    assert not found - kept, "use virtual time, or move the clock"
    assert not kept - found, "these are no longer patched; remove them from KEPT"
