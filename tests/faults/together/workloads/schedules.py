"""Schedules that tick every second, and are set again and again as by processes that start."""

import time
from collections import defaultdict
from itertools import pairwise

from tests.faults.history import Partition
from tests.faults.together.stage import Stage, Steps, Workload

TOPIC = "ticks"
PARTITIONS = [Partition(TOPIC, number) for number in range(3)]
NAMES = [f"schedule-{number}" for number in range(6)]
_EVERY_MS = 1000


class Schedules(Workload):
    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        stage.deployment.create_topic(TOPIC, len(PARTITIONS))
        self._reported: set[tuple[str, int, float, float]] = set()
        """The ticks that the broker has called sent: name, time, and between which moments it was stored."""
        for name in NAMES:
            stage.deployment.call("PUT", f"/topics/{TOPIC}/schedules/{name}", {"every_ms": _EVERY_MS, "value": name})
        stage.run("scheduler", self._set_again(), pause_s=0.2, is_writer=True)

    def catch_up(self) -> None:
        self._await_ticks()

    def settle(self) -> None:
        """A further tick in each partition shows that the outbox has nothing older."""
        self._await_ticks()

    def judge(self) -> list[str]:
        times: dict[str, list[int]] = defaultdict(list)
        for record in [one for partition in PARTITIONS for one in self.stage.records(partition)]:
            headers = {header["name"]: header["value"] for header in record["headers"]}
            times[headers["logmq-schedule"]].append(int(headers["logmq-schedule-time"]))
        repeated = [
            f"repeated or moved tick: {name} at {later} after {earlier}"
            for name in NAMES
            for earlier, later in pairwise(times[name])
            if later < earlier
            or (later - earlier) % _EVERY_MS
            or (later == earlier and len(times[name]) - len(set(times[name])) > self.stage.lost_journal_count)
        ]
        kept = {(name, time_ms) for name, time_ms, *when in self._reported if not self.stage.may_be_lost(*when)}
        return repeated + [f"lost tick: {name} at {time_ms}" for name, time_ms in kept if time_ms not in times[name]]

    def _await_ticks(self) -> None:
        stage = self.stage
        ends = {partition: stage.end_of(partition) for partition in PARTITIONS}
        stage.until(lambda: all(stage.end_of(one) > end for one, end in ends.items()), "a tick in each partition")

    def _set_again(self) -> Steps:
        topic, random = self.stage.log.topic(TOPIC, type=str), self.stage.random(TOPIC)
        while True:
            name = random.choice(NAMES)
            schedule = topic.schedule(name, random.choice([name, "changed"]), every=_EVERY_MS / 1000)
            if schedule.last_tick is not None:
                age_s, now_s = time.time() - schedule.last_tick.timestamp(), time.monotonic()
                self._reported.add((name, round(schedule.last_tick.timestamp() * 1000), now_s - age_s, now_s))
            yield True
