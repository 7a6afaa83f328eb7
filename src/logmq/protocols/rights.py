"""The rights that a command, a call or an API needs: a part of its row in the protocol's table."""

from typing import NamedTuple

from logmq.wire.acl import Operation, ResourceType, parse_operation, parse_type, word_of


class Right(NamedTuple):
    """An operation on a resource that the request names, or on the cluster."""

    operation: Operation
    type: ResourceType

    def __str__(self) -> str:
        return f"{word_of(self.operation)} {word_of(self.type)}"


class Rights(NamedTuple):
    """Rights that are all required, and what else there is to say about them."""

    required: tuple[Right, ...]
    remark: str

    @property
    def words(self) -> str:
        """The rights as the documentation shows them."""
        return ", ".join([*map(str, self.required), *([self.remark] if self.remark else [])]) or "none"


def needs(*rights: str, remark: str = "") -> Rights:
    """Rights such as `read topic`. The remark describes those that depend on more than the name of a resource."""
    words = [right.split() for right in rights]
    return Rights(tuple([Right(parse_operation(operation), parse_type(kind)) for operation, kind in words]), remark)
