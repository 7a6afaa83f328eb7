"""What `logmq worker program:mq` runs. It sets Django up before its tasks can be imported."""

import django

django.setup()

from library import tasks  # noqa: E402, F401

from logmq.django import mq  # noqa: E402, F401
