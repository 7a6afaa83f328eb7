"""Fencing tokens as they are sent: in GetFencingTokens (10006), and in a tagged field of Produce (decision 37).

GetFencingTokens is framed and encoded like the requests in job_messages.py.
"""

from msgspec import Struct

from logmq.errors import ProducerError
from logmq.wire.failures import EncodedError

GET_FENCING_TOKENS = 10_006

TOKEN_SIZE = 8
TOKENS_TAG = 10_000
"""The field at the end of a Produce request that has the tokens of its partitions, one after the other."""


class TokenRevoked(ProducerError):
    """A batch has come with a fencing token that is no longer valid. No attempt to send it has been stored."""

    def __init__(self, partition: str) -> None:
        super().__init__(f"the fencing token for {partition} is no longer valid")


class TokensRequest(Struct, frozen=True, array_like=True):
    """Asks for the tokens of those partitions of a topic that the broker leads."""

    topic: str
    revoke: bool = False
    """Replace the tokens, and answer only when readers see all that was accepted with earlier ones."""


class TokensResponse(Struct, frozen=True, array_like=True):
    """The tokens by partition, or an error."""

    tokens: dict[int, bytes] = {}
    partition_count: int = 0
    error: EncodedError | None = None
