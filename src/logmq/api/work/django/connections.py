"""A forked child of release 0.6.0 or earlier imports this late, if its lifespan or a job sets Django up."""

from logmq.api.worker.databases.django.connections import *  # noqa: F403
