"""Finds the subclasses of an error."""

from logmq.errors import LogMQError


def subclasses_of(of: type[LogMQError]) -> set[type[LogMQError]]:
    return {of}.union(*(subclasses_of(each) for each in of.__subclasses__()))
