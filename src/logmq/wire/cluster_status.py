"""The state of a cluster: which brokers are alive, and which of them leads what."""

from typing import Any

from msgspec import UNSET, Struct, UnsetType, to_builtins


class BrokerOverview(Struct, frozen=True):
    """A living broker."""

    incarnation: str
    """Names one start of its process."""
    address: str
    version: str
    node_id: int
    """Its id for Kafka clients."""
    lanes: int
    """How many lanes it leads."""
    leads: bool
    drained: bool
    """Whether it is to lead no lanes."""
    problems: list[str] = []
    """The lasting problems that it reports."""


class StandbyOverview(Struct, frozen=True):
    """A broker that the members have not reached, so that it has not joined them."""

    address: str
    version: str
    reason: str


class LaneOverview(Struct, frozen=True):
    """A lane's head, and the lane's contents if they were read from the object store."""

    lane: int
    leader: str | None
    """The address of the broker that leads it; None if that broker is gone."""
    owner: str
    """The incarnation named by the head."""
    term: int
    """How often the lane has changed hands."""
    commits: int
    object: str | None
    """The object that holds the last commit."""
    checkpoint: str | None
    logs: int | None = None
    size_bytes: int | None = None


class EtcdStatus(Struct, frozen=True):
    """How full etcd is. The sizes are 0 if it does not tell them, and the quota is negative if it has none."""

    used_bytes: int = 0
    quota_bytes: int = 0
    is_full: bool = False


class DatabaseStatus(Struct, frozen=True):
    """How much of its database a cluster uses."""

    used_bytes: int


class RequestRates(Struct, frozen=True):
    """The brokers' requests to the object store in the last minute."""

    puts_per_s: float
    gets_per_s: float
    lists_per_s: float
    dollars_per_month: float
    """At S3's list prices."""
    broker_count: int
    """The brokers that are included. Those that have just started report nothing."""


class Overview(Struct, frozen=True):
    """All brokers and all lanes."""

    brokers: list[BrokerOverview]
    lanes: list[LaneOverview]
    standbys: list[StandbyOverview]

    def as_dict(self) -> dict[str, Any]:
        """For JSON."""
        fields: dict[str, Any] = to_builtins(self)
        return fields


class ClusterStatus(Overview, frozen=True):
    """What `logmq cluster status` shows. What a cluster does not have is unset."""

    etcd: EtcdStatus | UnsetType = UNSET
    requests: RequestRates | UnsetType = UNSET
    problems: list[str] = []
    """What is wrong now, including the problems of each broker."""
    warnings: list[str] = []
    """The problems that do no harm yet. They are also in `problems`."""
    database: DatabaseStatus | UnsetType = UNSET
