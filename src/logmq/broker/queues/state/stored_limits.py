"""Works out the limits of the jobs that release 0.14 has cleared.

That release stores no limits, but only their *short form*: an exclusive key with `max_per_key` or a rate.
"""

from logmq.broker.queues.state.facts import JobFacts
from logmq.broker.queues.state.job_list import Columns
from logmq.records.job_keys import translate_short_form

SHORT_FORM_FACTS = ("cleared", "lines", "start_intervals")
"""The facts from which those limits follow. A snapshot has a row for each."""


def add_stored_limits(jobs: JobFacts, offsets: list[int]) -> None:
    """Work out the limits of those jobs at `offsets` that release 0.14 has cleared, and add them to `limit_keys`.

    Such a job has no entry in `limit_names`. That release stores a limit as an exclusive key that admits several jobs
    (`max_per_key`), or that has a rate. The gate reads the limits' names from the jobs' messages later.
    """
    named = set(jobs.limit_names.get_many(offsets).offsets)
    unnamed = [offset for offset in offsets if offset not in named]

    limits = Columns()
    for offset, key, max_per_key in jobs.cleared.get_many(unnamed).entries():
        if max_per_key > 1 or jobs.start_intervals.count:  # it admits several jobs, or may have a rate
            interval_s = jobs.start_intervals.interval_s(offset)
            rate = 1 / interval_s if interval_s else None
            keys = translate_short_form("", key, max_per_key, rate)  # the task's name is not known here
            if keys.limit is not None:
                limits.append(offset, keys.limit.key, keys.limit.places)
    jobs.limit_keys.update(limits)
