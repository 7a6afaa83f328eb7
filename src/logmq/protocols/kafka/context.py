"""What the handler of a request gets."""

from dataclasses import dataclass

from logmq.protocols.kafka.client_context import ClientContext
from logmq.protocols.kafka.shared_state import SharedState

TOPICS_CREATED_MAX = 100
"""The number of topics that one request may create by naming them, since each costs files and some syncs. For the rest,
the answer is that they have no leader yet, so the client soon asks again and gets the next hundred."""


@dataclass(frozen=True, slots=True, eq=False)
class KafkaContext(ClientContext):
    """The context of one connection, with the state that all share. That state itself knows only `ClientContext`."""

    shared: SharedState
