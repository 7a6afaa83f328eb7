"""Finds the limits of some packages in their source, so that the models forget none when they make them tiny.

A limit is a whole number with a name such as `_BATCH_COUNT` or `READ_SIZE`, in each module that defines or imports it.
If its name says that it only divides work into steps, it gets tiny values from here. Any other must be in a model's
table or in `KEPT`, which test_source_limits.py checks.
"""

import re
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path

import logmq

_SOURCE = Path(logmq.__file__).parent
_LIMIT = re.compile(r"COUNT|SIZE|_MAX|_MIN|_PER_|AT_ONCE|STEP|TURN")
_TIME = re.compile(r"_M?S$")
_STEP = re.compile(r"_PER_(TURN|STEP|ROW|ROUND)$|AT_ONCE$|(TURN|STEP)_\w*COUNT(_MAX)?$|\.READ_SIZE$")
_NOT_SIMULATED = ("api.worker.databases.", "api.worker.slots.")

KEPT = {
    "part of a format": """
        HEADER_SIZE RECORD_SIZE_MIN ENTRY_SIZE _ENTRY_SIZE DIGEST_SIZE _DIGEST_SIZE SORT_KEY_SIZE FINGERPRINT_SIZE
        _CRC_SIZE _HASH_SIZE _OFFSET_SIZE _ROW_SIZE TOKEN_MIN _IN_TURN _EXPONENT_MIN STEM_SIZE_MAX _NOTE_SIZE_MAX
        dedup_ids._PARTITION_COUNT latest_keys._TABLE_COUNT GROUP_PARTITION_COUNT runs._COUNT_BITS runs._COUNT_MAX
        _NO_PROGRESS_MAX NO_MAXIMUM
    """,
    "an estimate of a size or a cost": """
        _FRAME_SIZE _RECORD_OVERHEAD_SIZE _OVERHEAD_SIZE _SIZE_PER_JOB _SIZE_PER_MESSAGE _PLAIN_OFFSETS_PER_JOB
        _NEWS_SIZE _RECORD_SIZE _BACKEND_RESULT_SIZE _ACK_SIZE ITEM_SIZE _WAITER_SIZE DEAD_LETTER_HEADROOM_SIZE
        _RANKED_PER_ITEM _KEYS_PER_ITEM TRANSIT_SMALL_SIZE
    """,
    "requests beyond it are refused": """
        QUEUE_COUNT_MAX JOB_ATTEMPTS_MAX JOB_RESULT_SIZE_MAX JOB_PROGRESS_SIZE_MAX JOBS_ACKNOWLEDGED_MAX JOBS_TAKEN_MAX
        JOBS_LISTED_MAX JOB_SEARCH_LOGS_MAX JOB_PARENTS_MAX DECOMPRESSED_SIZE_MAX SHOWN_BATCH_SIZE_MAX
        UNMOVED_SIZE_MAX _NAMES_LENGTH_MAX JOB_BOOKMARK_SIZE_MAX QUEUE_BOOKMARKS_SIZE_MAX JOBS_BATCHED_MAX
        computed_keys._HEADERS_SIZE_MAX overtaking._SEARCHED_SIZE_MAX JOB_PRIORITY_MAX JSON_DEPTH_MAX
    """,
    "beyond it, something is shortened, forgotten or estimated, and the models expect exact answers": """
        JOB_ENDINGS_KEPT_MAX JOB_REASON_SIZE_MAX JOB_REASON_SIZE_MIN JOB_REASONS_SIZE JOB_SNOOZE_REASONS_KEPT_MAX
        JOB_PROGRESS_TOTAL_SIZE_MAX JOB_RESULTS_UNMOVED_SIZE STALLED_JOBS_MAX PARKED_TASKS_MAX JOB_REFUSERS_MAX
        REFUSALS_MAX REFUSED_JOBS_MAX BROKER_TASK_NAMES_MAX QUEUE_TASK_NAMES_MAX QUEUE_ACTIVITY_CELLS_MAX
        QUEUE_FAILURE_KINDS_MAX TASK_FAILURE_KINDS_MAX QUEUE_HISTORY_COUNT state._RESULTS_MAX _CAUSES_MAX
        JOB_ARGUMENT_SEARCHED_SIZE JOB_ARGUMENTS_SEARCHED_MAX FAILURE_GROUPS_LISTED_MAX RELEASES_LISTED_MAX
        _PART_COUNT_MIN UNANSWERED_TAKES_MAX _UNANSWERED_MAX LAST_BATCHES_SIZE_MAX LAST_FRAMES_SIZE_MAX
        COUNT_GAPS_MAX COUNT_SIZE_MAX _STALLED_TASKS_MAX _ADVANCING_JOBS_MAX TASK_NAME_LENGTH_MAX
        UNKNOWN_TASKS_NAMED_MAX TASK_LIST_EXAMINED_MAX TASK_QUEUED_COUNTED_MAX GIVEN_UP_TAKES_MAX
        TASK_NEWEST_JOBS_MAX TREE_MEMBERS_EXAMINED_MAX
        QUEUE_SECRET_PARAMETERS_SIZE_MAX _FORERUNNERS_MAX _FOLLOWERS_MAX JOB_RESULT_PROBLEM_LENGTH_MAX
        OUTBOX_TREES_REMEMBERED_MAX PAUSED_KEYS_MAX
    """,
    "jobs are put in order only within it": "_STEPS_PER_ROUND _SORTED_COUNT _LAST_JOBS_COUNT",
    "it sets a pace, or how much evidence a decision needs": """
        _OFFERED_USUAL_MAX _OFFERED_MAX _SKIPPED_JOBS_MAX _CALLS_PER_ROUND _DAMAGED_PER_PAUSE _STREAK_MIN _STREAK_MAX
        _JOBS_PER_INTERVAL RENEWALS_PER_LOCK _STUCK_MAX JOBS_FAILED_MAX _PROMPT_POLLS_MAX pace._SIZE_MIN
        pace._SAMPLE_COUNT activity._SAMPLE_COUNT _FAILURES_MIN _EVIDENCE_COUNT _ROUNDS_MAX key_index._STEPS_MAX
        snapshots._ATTEMPTS_MAX _TURNS_PER_PHASE JOB_STALLED_RETURNS _PROBED_JOBS_MAX
        limits._READY_MIN limits._READY_MAX
    """,
    "it is tiny already": "JOB_SEARCHES_MAX _IN_FLIGHT_MAX _TREE_CHECKS_MAX",
}
"""Why limits keep their values, and the ends of their names."""
KEPT_ENDINGS = tuple(f".{name}" for names in KEPT.values() for name in names.split())


@cache
def limits_in(*packages: str) -> list[str]:
    """Their names, without `logmq.`. This imports all modules, so none can import a tiny value later and keep it."""
    return [
        f"{module}.{name}"
        for module in _modules_in(packages)
        for name, value in vars(import_module(f"logmq.{module}")).items()
        if type(value) is int and _LIMIT.search(name) and not _TIME.search(name)
    ]


def _modules_in(packages: tuple[str, ...]) -> Iterator[str]:
    for package in packages:
        for file in sorted(_SOURCE.joinpath(*package.split(".")).rglob("[a-z]*.py")):
            module = ".".join(file.relative_to(_SOURCE).with_suffix("").parts)
            if not module.startswith(_NOT_SIMULATED):
                yield module


def tiny_values(packages: tuple[str, ...], chosen: dict[str, list]) -> dict[str, list]:
    """The values for the steps of these packages, and the `chosen` ones."""
    steps = [name for name in limits_in(*packages) if _STEP.search(name) and not name.endswith(KEPT_ENDINGS)]
    return {name: [1, 2] for name in steps} | chosen
