"""Stores which dead-letter topics a queue owns, so that retention waits for the queue after every start.

A queue owns its results topic and its automatic dead-letter topic by their names. So only the topics that a group's
settings have named are stored, for as long as the settings name them or they have letters of the queue's jobs.
"""

from logmq.broker.queue_registry import Registration, automatic_topics
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.letter_lookup import all_letter_lists


async def store_ownership(queue: Queue, letter_topic: str | None) -> None:
    """Store in a queue's entry in the registry which dead-letter topics it uses, if that has changed.

    `letter_topic` is where its next letters go, if anywhere. Durability: when it returns. Raises: DiskFull,
    Unavailable.
    """
    state = queue.state
    registry = queue.context.registry
    if (entry := registry.of_group(state.group).get(state.topic)) is None:
        return

    names = _topics_in_use(queue, letter_topic)
    if _as_stored(queue, entry, names) == entry.letters:
        return

    await queue.log.flush()  # a crash must not bring back a job whose letter is in a topic that is given up here
    names |= _topics_in_use(queue, letter_topic)  # more may have come into use during the flush
    await registry.update(state.group, state.topic, letters=_as_stored(queue, entry, names))


def _topics_in_use(queue: Queue, letter_topic: str | None) -> set[str]:
    """The names of the topics that have letters of the queue's jobs, or are about to get some."""
    state = queue.state
    names = {destination.topic for destination, _ in all_letter_lists(state)}
    if state.move is not None:
        names.add(state.move.destination.topic)
    if letter_topic is not None:
        names.add(letter_topic)
    return names


def _as_stored(queue: Queue, entry: Registration, names: set[str]) -> dict[str, dict[int, int]]:
    """The value of `Registration.letters` for a queue that uses these dead-letter topics.

    Only the keys matter, and the automatic topics are left out.
    """
    automatic = automatic_topics(queue.state.group, queue.state.topic, entry)
    return {name: {} for name in sorted(names - automatic)}
