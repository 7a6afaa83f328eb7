"""The outbox table. api/outbox/relay.py explains how it is used."""

from django.db import models


class OutboxJob(models.Model):
    """A job or an event that no relay has finished sending. `backend` is an alias in TASKS, or `@` and a group."""

    id = models.BigAutoField(primary_key=True)
    backend = models.CharField(max_length=100)
    result_id = models.CharField(max_length=32, unique=True)
    topic = models.CharField(max_length=249)
    message = models.BinaryField()
    try_count = models.IntegerField(default=0)
    first_try_ms = models.BigIntegerField(null=True)
    claimed_until_ms = models.BigIntegerField(default=0)
    retry_ms = models.BigIntegerField(default=0)

    class Meta:
        """Users have nothing to do with it."""

        default_permissions = ()
