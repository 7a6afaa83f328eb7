"""Generates the trees of a seed, and what their operator and their bad luck do meanwhile.

All trees of a program follow one *plan*, so they use the same deduplication ids and unique keys, as two customers do
who import the same site.
"""

from dataclasses import dataclass, fields, replace
from random import Random
from typing import Any, NamedTuple

from tests.simulation.product.jobs.program import DAY_S, Settings, Step

TREE_SEEDS = range(1_000_000, 2_000_000)
OUTBOXES = ("main", "other")
SHORT_RETENTION_S = 4

_MERGING = ("deduplication", "circles", "unique")
_OPTIONS = (*_MERGING, "parents", "priority", "limits", "exclusive", "key order", "delay", "expiry", "outsiders")
_BEHAVIOURS = ("raise", "reject", "reject", "die", "die", "one attempt", "self-wait")
_OPERATIONS = ("cancel tree", "retry trees", "retry trees", "add member", "pause", "cancel member", "purge")
_BROKER_FAULTS = ("restart", "kill broker", "cut power", "lose answers", "freeze broker", "stall storage")
_CLUSTER_FAULTS = ("kill broker", "refuse writes", "slow store", "cut off broker")
_WORKER_FAULTS = ("stop worker", "kill worker", "freeze worker", "cut off worker", "drop connections of worker")
_OUTBOX_TROUBLES = ("refused rows", "stall database")
_SURROUNDINGS = ("auto", "auto", "backlog", "slow storage", "wrong clocks", "ordinary", "short retention")
_FEATURE_COUNTS = {
    _OPTIONS: (1, 2, 4, 11),
    _BEHAVIOURS: (0, 1, 2, 4),
    _OPERATIONS: (0, 1, 2, 4),
    _BROKER_FAULTS: (0, 1, 1, 2),
    _WORKER_FAULTS: (0, 0, 1, 2),
    _SURROUNDINGS: (0, 1, 2),
}
_CLUSTER_EVERY = 5
_RESTORE_EVERY = 3
OLD_JOB_SEEDS = TREE_SEEDS[2::7]
"""Their topics keep messages for a second, so roots and members are copied in bundles of three."""


@dataclass(frozen=True)
class Node:
    """A call in the plan: the options of `using`, and what the task does."""

    queue: str = "red"
    children: tuple[int, ...] = ()
    """The places in the plan of the calls that each of its runs makes."""
    duration_s: float = 0
    pause_s: float = 0
    """The time before each child. Without it, the children that need no outbox and no parent are sent in one call."""
    script: tuple[str, ...] = ()
    """What its first runs do: "raise" or "reject" after their calls, "die" amid them, or "wait" for their tree."""
    has_one_attempt: bool = False
    """Otherwise it has so many that only "reject" fails it."""
    outbox: str | None = None
    is_large: bool = False
    """Whether the broker refuses its row, until the operator allows larger messages."""
    dedup_id: str | None = None
    unique: str | None = None
    after: str | None = None
    """Its parent: "sibling" for the previous call of the same run, "root", or "last step"."""
    even_if_failed: bool = False
    priority: int = 0
    has_limit: bool = False
    exclusive: str | None = None
    key: str | None = None
    delay_s: float = 0
    expires_s: float | None = None
    leaves_tree: bool = False

    def __str__(self) -> str:
        options = [f"{one.name}={value}" for one in fields(self)[1:] if (value := getattr(self, one.name))]
        return " ".join([f"in {self.queue}", *options])


class Start(NamedTuple):
    """After a pause, the application enqueues the first node of the plan as a root, and then its last steps."""

    pause_s: float
    last_steps: tuple[Node, ...]
    steps_pause_s: float = 0


@dataclass(frozen=True)
class Program:
    """The steps of each actor happen in order, and the actors work side by side."""

    features: list[str]
    settings: Settings
    plan: list[Node]
    starts: list[Start]
    operator: list[Step]
    faults: list[Step]
    poll_interval_s: float
    """That of the relays."""
    backlog_count: int = 0
    """The jobs outside trees with which the last queue begins. That queue is then paused for a while."""

    @property
    def result_retention_s(self) -> float:
        return SHORT_RETENTION_S if "short retention" in self.features else DAY_S

    @property
    def outboxes(self) -> list[str]:
        return sorted({node.outbox for node in self.plan if node.outbox})


SETTINGS = Settings(
    broker_count=1,
    queues=("red", "green"),
    partition_count=1,
    lock_s=3,
    key_order=False,
    max_in_progress=None,
    rate_limit=None,
    dedup_window_s=1,  # far shorter than a tree, whose ids must outlast it
    retention_s=DAY_S,
    max_attempts=1000,
    backoff_s=0.2,
    time_limit_s=600,
    snooze_s=0,
    worker_count=1,
    concurrency=2,
    prefetch=0,
    has_slow_storage=False,
    has_wrong_clocks=False,
    skew_s=0,
    auto_prefetch=False,
    latency_s=0,
)


def generate(seed: int) -> Program:
    random = Random(seed)
    is_cluster = seed % _CLUSTER_EVERY == _CLUSTER_EVERY - 1

    features = []
    for kind, counts in _FEATURE_COUNTS.items():
        features += random.choices(kind, k=random.choice(counts))
    if seed % 2:
        features += ["outboxes", *random.sample(_OUTBOX_TROUBLES, random.choice([0, 0, 1, 2]))]
    if is_cluster:
        features.append(random.choice(_CLUSTER_FAULTS))
    if seed % _RESTORE_EVERY == 0:
        features += ["restore", *random.choice([[], ["workers survive"]])]
    elif not is_cluster and random.random() < 0.15:  # a power cut may then lose what was acknowledged
        features = ["sync interval", *("kill broker" if feature == "cut power" else feature for feature in features)]
    if random.random() < 0.7:
        features.append("aimed")
    if seed in OLD_JOB_SEEDS:
        # Retention deletes the messages of ended jobs, so the survey needs their records.
        features = ["old jobs", *(feature for feature in features if feature not in {"purge", "short retention"})]
    return _Generator(random, list(dict.fromkeys(features)), broker_count=3 if is_cluster else 1).program()


class _Generator:
    def __init__(self, random: Random, features: list[str], broker_count: int) -> None:
        self._random = random
        self._features = features
        self._settings = replace(
            SETTINGS,
            broker_count=broker_count,
            queues=("red", "green", "blue")[: random.choice([1, 2, 2, 3])],
            partition_count=random.choice([1, 1, 2]),
            lock_s=random.choice([3, 6]),
            key_order="key order" in features,
            retention_s=1 if "old jobs" in features else DAY_S,
            sync_interval_s=random.choice([0.05, 1]) if "sync interval" in features else 0,
            worker_count=random.choice([1, 2, 2]),
            concurrency=random.choice([1, 2, 4]),
            has_slow_storage="slow storage" in features,
            skew_s=2 if "wrong clocks" in features else 0,
            auto_prefetch="auto" in features,
            latency_s=random.choice([0, 0.005, 0.02]),
        )

    def program(self) -> Program:
        random = self._random
        return Program(
            self._features,
            self._settings,
            self._plan(),
            [self._start() for _ in range(random.choice([1, 2, 2, 3]))],
            self._steps(_OPERATIONS),
            self._faults(),
            poll_interval_s=random.choice([0.1, 0.4, 1.5]),
            backlog_count=6 if "backlog" in self._features else 0,
        )

    def _sometimes(self, feature: str, share: float = 0.3) -> bool:
        return feature in self._features and self._random.random() < share

    def _plan(self) -> list[Node]:
        """Each node but the root is the child of an earlier node. A circle leads back through a deduplication id."""
        random = self._random
        count = random.randint(4, 9)
        plan = [self._root(), *[self._member() for _ in range(count)]]
        children: list[list[int]] = [[] for _ in plan]
        for place in range(1, len(plan)):
            children[random.randrange(min(place, 4))].append(place)
        if self._settings.auto_prefetch:  # only a burst of short jobs is prefetched
            plan.append(Node(queue=random.choice(self._settings.queues)))
            children.append([])
            children[random.randrange(2)] += [len(plan) - 1] * 12

        with_ids = [place for place, node in enumerate(plan) if node.dedup_id and not node.leaves_tree]
        for place in range(1, count + 1):
            if with_ids and self._sometimes("circles", 0.4):
                children[place].append(random.choice(with_ids))
        return [
            replace(node, children=() if node.leaves_tree else tuple(own))
            for node, own in zip(plan, children, strict=True)
        ]

    def _root(self) -> Node:
        random = self._random
        behaviours = [one for one in ("raise", "reject", "die") if self._sometimes(one, 0.25)]
        if self._sometimes("self-wait", 0.15):
            behaviours.append("wait")
        outbox = random.choice(OUTBOXES) if self._sometimes("outboxes", 0.5) else None
        return Node(
            queue=random.choice(self._settings.queues),
            duration_s=random.choice([0, 0, 0.05, 0.5, 2]),
            pause_s=random.choice([0, 0, 0.05, 0.5]),
            script=tuple(random.sample(behaviours, len(behaviours))),
            has_one_attempt=self._sometimes("one attempt", 0.5),
            outbox=outbox,
            is_large=outbox is not None and self._sometimes("refused rows"),
            priority=random.choice([1, 5]) if self._sometimes("priority", 0.5) else 0,
            has_limit=self._sometimes("limits", 0.6),
            key=self._key(),
            delay_s=random.choice([0.3, 3]) if self._sometimes("delay") else 0,
        )

    def _key(self) -> str | None:
        return f"order-{self._random.randrange(2)}" if self._sometimes("key order", 0.5) else None

    def _member(self) -> Node:
        random = self._random
        options: dict[str, Any] = {}
        if self._sometimes("deduplication", 0.7) or self._sometimes("circles", 0.6):
            options["dedup_id"] = f"page-{random.randrange(6)}"
        elif self._sometimes("unique", 0.5):
            options |= {"unique": f"key-{random.randrange(2)}", "delay_s": random.choice([0, 1, 3])}
        elif self._sometimes("self-wait"):
            options |= {"after": "last step", "even_if_failed": random.random() < 0.3}
        elif self._sometimes("parents", 0.6):
            options |= {"after": random.choice(["sibling", "root"]), "even_if_failed": random.random() < 0.5}
        if self._sometimes("exclusive", 0.5) and "unique" not in options:
            options["exclusive"] = "lock"
        if self._sometimes("expiry", 0.2):
            options |= {"expires_s": random.choice([0.2, 2]), "delay_s": 0}
        if self._sometimes("outsiders") and not options.keys() & {"dedup_id", "after"}:
            options |= {"leaves_tree": True, "script": ()}
        return replace(self._root(), **options)

    def _start(self) -> Start:
        random = self._random
        kinds = random.choice([[False], [True], [False, True]])
        steps = tuple(
            Node(random.choice(self._settings.queues), even_if_failed=kind, key=self._key()) for kind in kinds
        )
        return Start(random.choice([0, 0.2, 3]), steps, steps_pause_s=random.choice([0, 0, 0, 1, 6]))

    def _steps(self, actions: tuple[str, ...]) -> list[Step]:
        random = self._random
        chosen = [feature for feature in self._features if feature in actions for _ in range(random.choice([1, 2]))]
        random.shuffle(chosen)
        return [Step(self._pause_s(), action, random.choice([0.5, 2, 8])) for action in chosen]

    def _pause_s(self) -> float:
        return self._random.uniform(0, self._random.choice([0.3, 2, 5]))

    def _faults(self) -> list[Step]:
        random = self._random
        steps = self._steps((*_BROKER_FAULTS, *_CLUSTER_FAULTS, *_WORKER_FAULTS))
        if "stall database" in self._features:
            steps.insert(0, Step(self._pause_s(), "stall database", random.choice([2, 8, 40])))
        if "restore" in self._features:
            place = random.randint(0, min(1, len(steps)))
            steps.insert(place, Step(self._pause_s(), "back up"))
            steps.insert(random.randint(place + 1, len(steps)), Step(self._pause_s(), "restore"))
        return steps
