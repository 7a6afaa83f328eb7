"""The settings: one table for the broker, one for topics, and how their values are read.

    flags  >  LOGMQ_* environment  >  logmq.toml  >  defaults       the first source that has a setting wins

`Config` is the broker's table (`settings.py`): each field comes with its kind (the values it accepts, `kinds.py`), its
default and its meaning. Flags, variables, keys of the file and docs/reference/settings.md follow from that. Every
source gives values as text, with a unit (`7d`, `100ms`, `1GiB`, `64MB`) or in the one at the end of the setting's name.

Nothing is guessed: an unknown key, an unknown LOGMQ_ variable or a value out of range prevents the start with an
`InvalidConfig` that says where it is and what is allowed there.
"""

from logmq.config.listen_address import ListenAddress, show_address
from logmq.config.loading import config_of, load_config
from logmq.config.quantities import DAY, HOUR, MINUTE, SECOND, parse_duration, parse_size, show_duration, show_size
from logmq.config.settings import SETTINGS, Config, Setting
from logmq.config.sync_mode import SYNC_ALWAYS, SYNC_NEVER, SYNC_NOTHING, SyncMode
from logmq.config.topics import TOPIC_SETTINGS, TopicSetting, parse_topic_settings, topic_settings

__all__ = [
    "DAY",
    "HOUR",
    "MINUTE",
    "SECOND",
    "SETTINGS",
    "SYNC_ALWAYS",
    "SYNC_NEVER",
    "SYNC_NOTHING",
    "TOPIC_SETTINGS",
    "Config",
    "ListenAddress",
    "Setting",
    "SyncMode",
    "TopicSetting",
    "config_of",
    "load_config",
    "parse_duration",
    "parse_size",
    "parse_topic_settings",
    "show_address",
    "show_duration",
    "show_size",
    "topic_settings",
]
