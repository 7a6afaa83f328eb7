"""Lets pickles find the names below `logmq.api.work`, which parents and children of all releases exchange.

Stored results of `django.tasks` may name such a class too. Importing the code declares them, with `pickled_in`.
"""

from logmq.api.work.fork_server import end_if_outdated

end_if_outdated()

import logmq.api.worker.slots.process.parent  # noqa: E402, F401
