"""Reads the fact `lines`, in which releases up to 0.15 store the usual spelling of an exclusive key beside the key."""

from logmq.broker.queues.state.facts import JobFacts
from logmq.broker.queues.state.job_list import NEVER, Columns
from logmq.records.job_keys import NO_KEY


def adopt_usual_keys(jobs: JobFacts) -> None:
    """Replace the hashes of exclusive keys in `cleared` by those that an earlier release has stored in `lines`.

    A key could be written in several ways, and `lines` has the hash of the usual way. The entries that were used are
    removed from `lines`. That of a job without a key in `cleared` stays until this function is called again.
    """
    offsets = jobs.lines.offsets_in(0, NEVER)
    usual_keys = dict(jobs.lines.keys_of(offsets))

    replaced = Columns()
    for offset, key, places in jobs.cleared.get_many(offsets).entries():
        if key != NO_KEY:
            replaced.append(offset, usual_keys[offset], places)
    jobs.cleared.update(replaced)
    jobs.lines.remove(replaced.offsets.tolist())
