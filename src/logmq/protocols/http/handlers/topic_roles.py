"""Tells the topics that exist only for jobs from the user's own topics.

A user can give a topic any name, so a name alone never decides. A topic has a role only if a registered queue uses the
topic in that role.
"""

from collections.abc import Iterable

from logmq.broker.broker import BrokerCore
from logmq.broker.queue_topics import automatic_letter_topic, bundles_topic, results_topic
from logmq.broker.queues.operations.pending_work import OutcomeTopics
from logmq.config.groups import AUTOMATIC, is_task_queue, queue_settings
from logmq.runtime.turns import in_turns
from logmq.wire.http.topics import TopicRole


async def topic_roles(broker: BrokerCore, groups: Iterable[str]) -> dict[str, TopicRole]:
    """Return the roles of the topics that the queues of these groups use, by topic. Some may not exist yet.

    Two kinds of topics are the user's own, and have no role: a topic whose queue is not one of tasks, and a dead-letter
    topic that the settings of a group name.
    """
    roles: dict[str, TopicRole] = {}
    outcome_topics = OutcomeTopics(broker.topics)
    registry = broker.queue_registry
    queues = [(group, topic, entry) for group in groups for topic, entry in registry.of_group(group).items()]
    async for group, topic, entry in in_turns(queues):
        roles[results_topic(group, topic)] = "results"
        roles[bundles_topic(group, topic)] = "bookkeeping"
        settings = queue_settings(broker.groups.settings.own(group), broker.config, kafka_only=entry.kafka_only)
        if settings.dead_letter_topic == AUTOMATIC:
            roles[automatic_letter_topic(group, topic, is_unique=entry.has_unique_name)] = "failed_jobs"
        if is_task_queue(group, topic):
            roles[topic] = "jobs"
            outcome_topics.add_namespace(group)

    async for name in in_turns(list(broker.topics.names())):
        if name in outcome_topics:
            roles[name] = "bookkeeping"
    return roles
