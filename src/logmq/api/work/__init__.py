"""Lets pickles find the names below `logmq.api.work`, which parents and children of all releases exchange.

Stored results of `django.tasks` may name such a class too. Importing the code declares them, with `pickled_in`.
"""

import logmq.api.worker.slots.process.parent  # noqa: F401
