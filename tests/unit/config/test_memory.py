"""The memory budget: where it comes from, and what follows from it."""

import pytest

from logmq.config import Config, config_of, loading
from logmq.config.container import memory_limit
from logmq.errors import InvalidConfig
from logmq.limits import GIB, MIB


@pytest.mark.parametrize(
    ("groups", "files", "limit"),
    [
        ("0::/", {"memory.max": 500}, 500),
        ("0::/", {"memory.max": "max"}, None),
        ("0::/a.slice/b:c", {"a.slice/memory.max": 300, "a.slice/b:c/memory.max": 400, "other/memory.max": 1}, 300),
        ("5:cpu:/x\n4:memory:/docker/1f\n0::/", {"memory/memory.limit_in_bytes": 200}, 200),
        ("", {}, None),
        ("0::/a", {"a/memory.max": 500, "a/memory.high": 400, "memory.high": "max"}, 400),
    ],
    ids=["container", "unlimited", "systemd", "version 1", "no groups", "throttled"],
)
def test_the_limit_is_that_of_the_control_group(tmp_path, groups, files, limit):
    contents = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{name}": value for name, value in files.items()}
    for name, value in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{value}\n")
    assert memory_limit(tmp_path) == limit


def test_version_1_reports_the_limit_of_an_ecs_task_only_in_its_statistics(tmp_path):
    files = {
        "memory/memory.limit_in_bytes": 9223372036854771712,
        "memory/memory.stat": "cache 1\nhierarchical_memory_limit 512\nhierarchical_memsw_limit 7\ntotal_cache 1",
    }
    test_the_limit_is_that_of_the_control_group(tmp_path, "9:memory:/ecs/task/container", files, 512)


def test_queues_shrink_with_the_container_unless_they_are_set(monkeypatch):
    monkeypatch.setattr(loading, "memory_limit", lambda: 256 * MIB)
    config = config_of({"kafka_receive_queue_size_bytes": "256MiB"})
    assert (config.append_queue_size_bytes, config.kafka_receive_queue_size_bytes) == (8 * MIB, 256 * MIB)
    assert config_of({"memory_bytes": "8GiB"}) == Config(memory_bytes=8 * GIB)


def test_a_small_budget_refuses_no_more_than_a_large_one():
    assert config_of({"memory_bytes": "64MiB"}).append_refusal_size == Config().append_refusal_size == 128 * MIB
    assert config_of({"memory_bytes": "64MiB", "append_queue_size_bytes": "5MiB"}).append_refusal_size == 10 * MIB


def test_megabytes_without_a_unit_are_refused():
    with pytest.raises(InvalidConfig, match="64MiB"):
        config_of({"memory_bytes": 512})
