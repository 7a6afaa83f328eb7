"""Generates what an application, its operator and its bad luck do, from a seed.

Each seed turns a random subset of the features on. A few features at a time meet each other far more often than all of
them would (Groce et al., "Swarm Testing", 2012).
"""

from dataclasses import dataclass, fields, replace
from math import inf
from random import Random
from typing import NamedTuple

DAY_S = 86_400
TASKS = ("load", "store")
NEW_TASK = "load"
CHANGES = ("new task", "new argument", "new event type")
"""What a deployment adds to the workers. The code that enqueues has it from the start."""
GRACE_S = 1
AUTO_SEEDS = range(100_000, 2**63)
"""Their workers have `prefetch="auto"`, and get bursts of short jobs."""
BATCH_SEEDS = range(50_000, 2**63, 7)
"""Their handler takes lists, and gets bursts of events."""
TENANT_SEEDS = range(20_000, 50_000, 7)
"""Some of their keys get backlogs. Some seeds limit the rates of keys, and some debounce calls."""
LIMIT_SEEDS = range(20_004, 50_000, 7)
AUTO_LIMIT_SEEDS = range(200_000, 300_000)
"""Most of their calls share one limit across tasks and queues, which their operator overrides now and then."""
PAUSE_SEEDS = range(20_002, 50_000, 7)
"""As the `LIMIT_SEEDS`, but many jobs snooze, often for their whole key, and workers are killed."""
OLD_JOB_SEEDS = range(20_001, 50_000, 7)
"""Many of their jobs outlast a retention of seconds, and are copied in bundles of three, among kills and full disks."""
LIMIT_PLACES = 2
SYNC_SEEDS = range(10_000, 100_000, 11)
"""Their single broker acknowledges before it syncs. It has no power cuts, which may lose acknowledged jobs."""
KEY_INTERVAL_S = 2
"""The time between two starts of a key that has a rate."""

_OPTIONS = ("delay", "priority", "key order", "expiry", "deduplication", *2 * ("parents", "unique", "exclusive"))
_BEHAVIOURS = ("raise", "reject", "snooze", "hang")
_OPERATIONS = ("retry", "retry", "retry", "retry task", "hurry", "cancel", "cancel task", "purge", "pause")
_BROKER_FAULTS = ("restart", "kill broker", "cut power", "lose answers", "freeze broker", "stall storage")
_CLUSTER_FAULTS = ("refuse writes", "refuse writes", "slow store", "cut off broker")
_WORKER_FAULTS = ("stop worker", "kill worker", "freeze worker", "cut off worker", "drop connections of worker")
_LINK_FAULTS = ("drop connections", "forget connections", "slow link")
_FAULTS = (*_BROKER_FAULTS, *_WORKER_FAULTS, "busy broker", "weeks")
_SURROUNDINGS = (
    "limits",
    "prefetch",
    "backlog",
    "backlog",
    "short retention",
    "weeks",
    "wrong clocks",
    "slow storage",
    "busy broker",
    "events",
    "handlers",
)
_TENANT_OPTIONS = ("key rates", "debounce")
_LIMIT_OPTIONS = ("key order", "key order", "override", "override", "pause", "priority", "limit rates")
_SYNC_INTERVALS_S = {"sync 50ms": 0.05, "sync 1s": 1, "sync never": inf}
_SLOTS = ("threads", "processes")
_QUESTIONS = ("questions", "waiters", "read parents", "alerts")
_FEATURE_COUNTS = {
    _OPTIONS: (1, 2, 2, 3, 8),
    _BEHAVIOURS: (0, 1, 1, 2, 4),
    _OPERATIONS: (0, 1, 1, 2, 6),
    _BROKER_FAULTS: (0, 1, 1, 1, 3),
    _WORKER_FAULTS: (0, 0, 0, 1, 3),
    _SURROUNDINGS: (0, 1, 2, 3, 7),
    _QUESTIONS: (0, 1, 2, 4),
    _SLOTS: (0, 1, 1, 2),
}
"""How many features of each kind a seed may draw. One that is listed twice is twice as likely."""


class _Theme(NamedTuple):
    features: tuple[str, ...]
    without: tuple[str, ...] = ()


_THEMES = {
    0: _Theme(("unique", "late workers", "restart"), without=(*_OPTIONS, *_WORKER_FAULTS, "busy broker", "prefetch")),
    3: _Theme(("stop worker",), without=_FAULTS),
    6: _Theme(("one queue", "backlog", "limits", "pause"), without=_OPTIONS),
    8: _Theme(("one queue", "cut power", "cancel"), without=(*_OPTIONS, "backlog")),
    10: _Theme(("long jobs", "unique", "restart"), without=("backlog",)),
    12: _Theme(("long jobs", "long faults", "drop connections of worker", "freeze broker"), without=_FAULTS),
    14: _Theme(("alerts", "reject", "slow storage")),
    16: _Theme(("one queue", "one slot", "pause"), without=(*_OPTIONS, *_OPERATIONS, "prefetch")),
}
"""What chance would rarely combine, by the seed modulo 20. Only jobs without options are sent from memory, and
only a deployment without faults has no excuse for a lost attempt."""
_AUTO_THEMES = {
    0: _Theme(("key order", "raise", "handlers"), without=(*_FAULTS, "priority", "limits")),
    1: _Theme(("kill worker", "handlers"), without=(*_FAULTS, "limits")),
    2: _Theme(("priority", "pause", "cancel"), without=(*_FAULTS, "limits")),
    4: _Theme(("unique", "exclusive", "expiry"), without=("limits",)),
    5: _Theme(("key order", "cut power", "freeze worker"), without=("priority", "limits")),
    6: _Theme(("limits",)),
    9: _Theme(("key order",), without=("priority", "limits")),
}
"""The same for the `AUTO_SEEDS`, modulo 10."""
_CLUSTER_EVERY = 10
"""A cluster takes several times the processor time of a single broker."""
_DEPLOYMENT_EVERY = 4
_BOOKMARKS_EVERY = 3
_RESUMABLE_EVERY = 9
_LINK_FAULT_SEEDS = range(5, 2**63, 12)
"""None of these has a theme."""


@dataclass(frozen=True)
class Call:
    """A call of a task, with the options of `using`, and what the task does."""

    number: int
    task: str
    queue: str
    duration_s: float = 0
    script: tuple[str, ...] = ()
    """What its first runs do instead of returning: "raise", "reject", "snooze" or "hang"."""
    delay_s: float = 0
    priority: int = 0
    parents: tuple[int, ...] = ()
    even_if_failed: bool = False
    unique: str | None = None
    exclusive: str | None = None
    key: str | None = None
    expires_s: float | None = None
    dedup_id: str | None = None
    has_new_argument: bool = False
    saves: bool = False
    """Whether each of its runs on a coroutine begins by saving its index as a bookmark."""
    has_rate: bool = False
    """Whether its exclusive key, or with `limit` that key, starts only one job in `KEY_INTERVAL_S`."""
    is_debounced: bool = False
    """Whether `delay_s` is its option `debounce`. All calls with its `unique` are then debounced."""
    limit: str | None = None
    """Its key in the limit that all tasks share. The key "rate" has only a rate, and the others `LIMIT_PLACES`."""
    pauses_key: bool = False
    """Whether its snoozes are for the whole key in that limit."""

    @property
    def places(self) -> int | None:
        return LIMIT_PLACES if self.limit not in {None, "rate"} else None

    @property
    def max_debounce_s(self) -> float:
        return 2 * self.delay_s

    @property
    def max_per_key(self) -> int:
        """The exclusive keys after the first admit two jobs, unless they are unique."""
        return 2 if self.exclusive not in {None, "x1"} and not self.unique else 1

    @property
    def has_key(self) -> bool:
        return bool(self.unique or self.exclusive or self.key or self.limit)

    def __str__(self) -> str:
        options = [f"{one.name}={value}" for one in fields(self)[3:] if (value := getattr(self, one.name))]
        return " ".join([f"#{self.number} {self.task} in {self.queue}", *options])


@dataclass(frozen=True)
class Settings:
    """Those of the brokers, the group, the tasks and the workers."""

    broker_count: int
    queues: tuple[str, ...]
    partition_count: int
    lock_s: float
    key_order: bool
    max_in_progress: int | None
    rate_limit: float | None
    dedup_window_s: float
    retention_s: float
    max_attempts: int
    backoff_s: float
    time_limit_s: float
    snooze_s: float
    worker_count: int
    concurrency: int
    prefetch: int
    has_slow_storage: bool
    has_wrong_clocks: bool
    skew_s: float
    """By how much the clocks of two brokers, or of one before and after a restart, may differ."""
    auto_prefetch: bool
    """`prefetch` is then 0, since the excuses for a number do not apply."""
    latency_s: float
    """How much longer the network takes in each direction."""
    is_resumable: bool = False
    """Whether the tasks have that option. Those that save then take their time both before and after the save."""
    sync_interval_s: float = 0
    """How long a single broker may put off a sync. Infinite for the mode `never`."""

    @property
    def visible_s(self) -> float:
        """For how long readers may not see a message that was acknowledged."""
        return 0 if self.sync_interval_s == inf else self.sync_interval_s

    @property
    def never_skips(self) -> bool:
        """Whether the declared handler never skips its events, all of which have keys."""
        return self.never_skip is not False

    @property
    def never_skip(self) -> bool | None:
        """The option of the declared handler. None is its default."""
        if self.worker_count % 2:
            return False
        return True if self.key_order else None


class Step(NamedTuple):
    """Something to do after a pause. `seconds` is how long it lasts."""

    pause_s: float
    action: str
    seconds: float = 0
    calls: tuple[Call, ...] = ()


class Phase(NamedTuple):
    """The steps of each actor happen in order, and the actors work side by side. Then `skipped_s` pass."""

    application: list[Step]
    operator: list[Step]
    faults: list[Step]
    deployments: list[Step]
    workers_start_s: float
    skipped_s: float
    stop: str = ""
    """How all brokers stop for the skipped time, as a method of `Host`. Without it, they are only suspended."""


@dataclass(frozen=True)
class Program:
    features: list[str]
    settings: Settings
    phases: list[Phase]


def generate(seed: int) -> Program:
    random = Random(seed)
    broker_count = 3 if seed % _CLUSTER_EVERY == _CLUSTER_EVERY - 1 else 1
    is_deployment = seed % _DEPLOYMENT_EVERY == _DEPLOYMENT_EVERY - 1

    features = []
    for kind, counts in _FEATURE_COUNTS.items():
        features += random.choices(kind, k=random.choice(counts))
    theme = _THEMES.get(seed % 20)
    if seed in AUTO_SEEDS:
        # On slow storage, a snapshot of so many jobs in tiny pieces would stop all commits for seconds.
        features = ["auto", *(feature for feature in features if feature not in {"prefetch", "slow storage"})]
        theme = _AUTO_THEMES.get(seed % 10)
    if theme:
        features = [*theme.features, *(feature for feature in features if feature not in theme.without)]
    if broker_count > 1:  # such seeds are dear, so each has a fault that only a cluster can have
        features.append(random.choice(_CLUSTER_FAULTS))
    if is_deployment and "weeks" not in features:  # after an hour, a job whose task is unknown would fail
        features += ["deploy", *random.sample(CHANGES, random.choice([1, 2, 3]))]
    if "new event type" in features:
        features.append("handlers")
    if seed in BATCH_SEEDS:
        features += ["handlers", "batches"]
    if seed % _BOOKMARKS_EVERY == 0:
        features.append("bookmarks")
    if seed % _RESUMABLE_EVERY in {0, 3}:
        features.append("resumable")
    if seed in TENANT_SEEDS:
        features += ["tenants", "raise", *random.sample(_TENANT_OPTIONS, random.choice([0, 1, 1, 2]))]
    if seed in SYNC_SEEDS and broker_count == 1:
        features = ["kill broker" if feature == "cut power" else feature for feature in features]
        features.append(random.choice(list(_SYNC_INTERVALS_S)))
    if seed in PAUSE_SEEDS:
        features += ["key pauses", "snooze", "kill worker"]
    if seed in LIMIT_SEEDS or seed in AUTO_LIMIT_SEEDS or seed in PAUSE_SEEDS:
        features += ["shared limit", "exclusive", "raise", *random.sample(_LIMIT_OPTIONS, random.choice([2, 3, 4]))]
    if seed in OLD_JOB_SEEDS:
        features += ["old jobs", "short retention", "delay", "kill broker", *["full disk"] * (broker_count == 1)]
    features = list(dict.fromkeys(features))

    faults = _BROKER_FAULTS + _WORKER_FAULTS + 2 * _CLUSTER_FAULTS + ("full disk",)
    generator = _Generator(random, features, broker_count)
    phases = [generator.phase(faults) for _ in range(random.choice([1, 2, 2]))]
    if seed in _LINK_FAULT_SEEDS:
        features.append("link faults")
        _add_link_faults(phases, Random(f"links {seed}"))
    if "weeks" in features and seed // _CLUSTER_EVERY % 2:
        features.append("long stops")
        phases = _with_long_stops(phases, Random(f"stops {seed}"), may_lose_power=seed not in SYNC_SEEDS)
    return Program(features, generator.settings, phases)


def _with_long_stops(phases: list[Phase], random: Random, *, may_lose_power: bool) -> list[Phase]:
    """After each phase, all brokers are off for longer than every retention."""
    ways = ["restart", "kill", "cut_power"] if may_lose_power else ["restart", "kill"]
    return [phase._replace(skipped_s=phase.skipped_s or 2 * DAY_S, stop=random.choice(ways)) for phase in phases]


def _add_link_faults(phases: list[Phase], random: Random) -> None:
    for phase in phases:
        for action in random.sample(_LINK_FAULTS, 2):
            phase.faults.insert(random.randint(0, len(phase.faults)), Step(random.uniform(0, 3), action, seconds=5))


class _Generator:
    def __init__(self, random: Random, features: list[str], broker_count: int) -> None:
        self._random = random
        self._features = features
        self._call_count = 0
        self._option_share = random.choice([0.4, 0.6, 0.9])
        self._tasks = TASKS[: random.choice([1, 2])]
        self._key_count = random.choice([1, 2])
        self.settings = Settings(
            broker_count=broker_count,
            queues=("red", "green", "blue")[: self._choose("one queue", [1]) or random.choice([1, 1, 2, 2, 3])],
            partition_count=self._choose("one slot", [1]) or random.choice([1, 1, 2, 4]),
            lock_s=random.choice([3, 6]),
            key_order="key order" in features,
            max_in_progress=self._choose("limits", [None, 1, 2]),
            rate_limit=self._choose("limits", [None, 1, 4]),
            dedup_window_s=random.choice([5, 300]),
            retention_s=self._choose("short retention", [4, 15]) or DAY_S,
            max_attempts=random.choice([1, 2, 3]),
            backoff_s=random.choice([0.01, 0.5, 2]),
            time_limit_s=5,
            snooze_s=self._choose("key pauses", [4, 8]) or random.choice([0, 1.5]),
            worker_count=self._choose("one slot", [1]) or random.choice([1, 2, 2]),
            concurrency=self._choose("one slot", [1]) or random.choice([1, 2, 4]),
            prefetch=self._choose("prefetch", [1, 5]) or 0,
            has_slow_storage="slow storage" in features,
            has_wrong_clocks="wrong clocks" in features,
            skew_s=self._choose("wrong clocks", [0, 0.3, 2]) or 0,
            auto_prefetch="auto" in features,
            latency_s=self._choose("auto", [0, 0.005, 0.02]) or 0,
            is_resumable="resumable" in features,
            sync_interval_s=max(_SYNC_INTERVALS_S.get(feature, 0) for feature in ["", *features]),
        )

    def _choose(self, feature: str, values: list):
        """None if the feature is off."""
        return self._random.choice(values) if feature in self._features else None

    def _sometimes(self, feature: str, values: list):
        """The same, but also None for some of the calls."""
        return self._choose(feature, values) if self._random.random() < self._option_share else None

    def phase(self, faults: tuple[str, ...]) -> Phase:
        random = self._random
        length_s = random.choice([3, 8, 15])
        application = []
        for pause_s in self._pauses(self._choose("auto", [2, 3]) or random.randint(4, 10), length_s):
            calls = tuple(self._call() for _ in range(random.choice([1, 1, 1, 2, 3])))
            if "auto" in self._features:
                calls = self._burst(calls)
            if "tenants" in self._features:
                calls = self._of_tenants(calls, has_backlog=not application)
            if "shared limit" in self._features:
                calls = tuple(map(self._with_limit, calls))
            races_with_an_end = application and random.random() < 0.3
            until_end_s = application[-1].calls[-1].duration_s + random.uniform(-0.02, 0.01) if races_with_an_end else 0
            application.append(Step(max(0, until_end_s) if races_with_an_end else pause_s, "enqueue", calls=calls))

        late_s = self._choose("late workers", [length_s + 12])
        return Phase(
            application,
            self._steps((*_OPERATIONS, "override", "override"), random.randint(1, 4), length_s + 3),
            self._steps(faults, random.randint(1, 3), 0.7 * length_s) + self._late_faults(faults),
            self._steps(("deploy",), random.randint(1, 2), length_s / 2),
            workers_start_s=late_s or self._choose("backlog", [0, length_s / 2, length_s + 2]) or 0,
            skipped_s=self._choose("weeks", [0, 2 * DAY_S, 20 * DAY_S]) or 0,
        )

    def _late_faults(self, faults: tuple[str, ...]) -> list[Step]:
        """More faults, for the time in which old jobs are copied, and their bundles renewed."""
        return self._steps(faults, 3, 15) if "old jobs" in self._features else []

    def _pauses(self, count: int, length_s: float) -> list[float]:
        """Some are next to nothing, so that steps race with what the last one has caused."""
        longest_s = 3 * length_s / max(count, 1)
        return [self._random.uniform(0, self._random.choice([0.02, longest_s, longest_s])) for _ in range(count)]

    def _steps(self, actions: tuple[str, ...], count: int, length_s: float) -> list[Step]:
        if not (chosen := [action for action in actions if action in self._features]):
            return []
        durations_s = [0.5, 0.5, 2, self.settings.lock_s + 2, 3 * self.settings.lock_s]
        if "long faults" in self._features:
            durations_s = durations_s[-2:]
        pauses_s = self._pauses(count, length_s)
        return [Step(pause_s, self._random.choice(chosen), self._random.choice(durations_s)) for pause_s in pauses_s]

    def _call(self) -> Call:
        random = self._random
        number = self._call_count
        self._call_count += 1

        recent = range(max(0, number - 4), number)
        parent_count = min(self._sometimes("parents", [1, 2, 2, 3]) or 0, len(recent))
        unique = self._sometimes("unique", ["u1", "u2"][: self._key_count])
        dedup_id = self._sometimes("deduplication", [None, "d1", "d2"])
        delays_s = [0.3, 2, 7, 3 * DAY_S] if "weeks" in self._features else [0.3, 2, 7]
        if "old jobs" in self._features:
            delays_s = [*delays_s, 15, 25, 40]
        durations_s = [0, 0, 0.01, 0.3, 1, self.settings.time_limit_s - 1]
        if "long jobs" in self._features:
            durations_s = durations_s[-3:]
        if "deploy" in self._features or "stop worker" in self._features:
            durations_s.append(GRACE_S + 1)
        return Call(
            number,
            task=random.choice(self._tasks),
            queue=random.choice(self.settings.queues),
            duration_s=random.choice(durations_s),
            script=self._script(),
            delay_s=self._sometimes("delay", delays_s) or 0,
            priority=self._sometimes("priority", [-5, 1, 50]) or 0,
            parents=tuple(sorted(random.sample(recent, parent_count))),
            even_if_failed=parent_count > 0 and random.random() < 0.2,
            unique=unique,
            exclusive=self._sometimes("exclusive", ["x1", "x2"][: self._key_count]),
            key=self._sometimes("key order", ["k1", "k2"][: self._key_count]),
            expires_s=self._sometimes("expiry", [1, 5, 60]),
            dedup_id=dedup_id,
            has_new_argument=bool(self._sometimes("new argument", [False, True])),
            saves="bookmarks" in self._features and number % 3 > 0,
        )

    def _burst(self, first: tuple[Call, ...]) -> tuple[Call, ...]:
        """These calls and many more. Most are short, and have no option that rules prefetching out."""
        random = self._random
        calls = []
        for call in [*first, *(self._call() for _ in range(random.randint(6, 12)))]:
            duration_s = self.settings.time_limit_s - 1 if random.random() < 0.04 else random.choice([0, 0.002, 0.01])
            plain = Call(call.number, call.task, first[0].queue, priority=call.priority, key=call.key)
            chosen = random.choices([plain, replace(plain, script=call.script), call], [6, 2, 2])[0]
            parents = tuple(one for one in chosen.parents if one < first[0].number)  # so that one request stores all
            even_if_failed = chosen.even_if_failed and bool(parents)
            calls.append(replace(chosen, duration_s=duration_s, parents=parents, even_if_failed=even_if_failed))
        return tuple(calls)

    def _of_tenants(self, calls: tuple[Call, ...], *, has_backlog: bool) -> tuple[Call, ...]:
        """These calls, most of them for some tenant or debounced. With `has_backlog`, a tenant's many calls follow."""
        random = self._random
        has_rate = "key rates" in self._features
        changed = []
        for call in calls:
            bare = Call(call.number, call.task, call.queue, call.duration_s, call.script, saves=call.saves)
            tenant = random.choice(["x2", "x3", "x4"])
            choices = [call, replace(call, exclusive=tenant, unique=None), replace(bare, exclusive=tenant)]
            if "debounce" in self._features:
                debounce = {
                    "task": self._tasks[0],
                    "unique": "b",
                    "is_debounced": True,
                    "delay_s": random.choice([2, 5]),
                }
                choices += [replace(call, **debounce, has_new_argument=False), *2 * [replace(bare, **debounce)]]
            changed.append(random.choice(choices))

        task, queue = calls[0].task, calls[0].queue
        for more in [self._call() for _ in range(random.randint(6, 10) if has_backlog else 0)]:
            changed.append(Call(more.number, task, queue, random.choice([0.3, 1, 2]), more.script, exclusive="x2"))
        return tuple(replace(call, has_rate=has_rate and call.exclusive in {"x1", "x2", "x3"}) for call in changed)

    def _with_limit(self, call: Call) -> Call:
        """The call, usually with the shared limit. Its exclusive key is then one that admits a single job."""
        random = self._random
        has_rates = "limit rates" in self._features
        if (key := random.choice([None, "l1", "l1", "l1", "l2", "rate" if has_rates else "l1"])) is None:
            return call
        exclusive = random.choice([None, "x1"])
        if self._choose("key pauses", [True, False, False, False, False]):
            call = replace(call, script=("snooze", *call.script), pauses_key=True)
        return replace(call, limit=key, exclusive=exclusive, has_rate=has_rates and key != "l1")

    def _script(self) -> tuple[str, ...]:
        behaviours = [behaviour for behaviour in _BEHAVIOURS if behaviour in self._features]
        if not behaviours or self._random.random() < 0.6:
            return ()
        return tuple(self._random.choices(behaviours, k=self._random.randint(1, self.settings.max_attempts)))
