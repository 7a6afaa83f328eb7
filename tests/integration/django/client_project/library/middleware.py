import logmq
from logmq.django import mq


class Stamps(logmq.Middleware):
    def enqueueing(self, calls):
        for call in calls:
            call.headers["stamp"] = type(mq).__name__
