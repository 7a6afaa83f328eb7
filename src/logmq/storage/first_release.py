"""Keeps the records of topics that were set to `cleanup.policy=compact` in the first release, which never compacted.

Each engine recognises that release by what it did not store yet, and calls this before it stores any of that.
"""

from logmq.diagnostics.log_relay import logger
from logmq.model import Format
from logmq.storage.engine import Meta

_log = logger(__name__)

_SETTING = "min.compaction.lag.ms"
_CENTURY_MS = 36_500 * 86_400_000


async def postpone_compaction(meta: Meta) -> None:
    """Change a setting that the operator can see and reset. The policy stays, since tools check it.

    It may be repeated after a crash. Raises: DiskFull, Unavailable.
    """
    for topic in await meta.topics():
        if topic.settings.is_compacted and topic.format is Format.BATCH and not topic.internal:
            await meta.alter_topic(topic.name, {_SETTING: _CENTURY_MS}, reset=())
            _log.warning(
                f"topic {topic.name} is not compacted, since its cleanup.policy is from a release in which it had no"
                f" effect; to keep only the last record of each key, run: logmq topic alter {topic.name} --set"
                f" {_SETTING}={topic.overrides.get(_SETTING, 'default')}",
                extra={"topic": topic.name},
            )
