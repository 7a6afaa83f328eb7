"""Revocations are stored whatever the serializer of the application, which Celery also uses for its commands."""

import uuid
from pathlib import Path

import pytest
from celery.exceptions import TaskRevokedError
from kombu import serialization
from tests.integration.celery.project import WAIT_S, Project, lines

import logmq


def project_with(url: str, serializer: str, **settings: int) -> Project:
    return Project(url, task_serializer=serializer, accept_content=[serializer, "json"], **settings)


@pytest.mark.parametrize("serializer", ["json", "pickle", "yaml", "reversed"])
def test_revoked_ids_are_stored(url: str, namespace: str, log: logmq.Client, serializer: str) -> None:
    with project_with(url, serializer) as project:
        project.app.control.revoke("a")
        project.app.control.revoke(["b", "c"])
        project.app.control.revoke("only on one worker", destination=["one@test"])
        project.app.control.rate_limit("echo", "1/s")
    assert [record.key for record in log.topic(f"{namespace}.revoked").read()] == ["a", "b", "c"]


def test_a_pickled_command_may_have_any_collection_of_ids(url: str, namespace: str, log: logmq.Client) -> None:
    id = uuid.UUID(int=7)
    with project_with(url, "pickle") as project:
        for ids in (("a", "b"), {"c"}, id):
            project.app.control.revoke(ids)
    assert [record.key for record in log.topic(f"{namespace}.revoked").read()] == ["a", "b", "c", str(id)]


def test_a_command_that_its_sender_cannot_decode_is_sent_with_a_warning(
    url: str, caplog: pytest.LogCaptureFixture
) -> None:
    serialization.register("sealed", repr, lambda _: 1 / 0, "application/x-sealed")
    try:
        with project_with(url, "sealed") as project:
            project.app.control.revoke("a")
    finally:
        serialization.unregister("sealed")
    assert "only running workers will know" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(("serializer", "protocol"), [("pickle", 2), ("reversed", 2), ("json", 1)])
def test_a_delayed_task_stays_revoked_for_a_worker_that_starts_later(
    url: str, tmp_path: Path, serializer: str, protocol: int
) -> None:
    with project_with(url, serializer, task_protocol=protocol) as project:
        result = project.task("record").apply_async([str(tmp_path / "ran")], countdown=0.5)
        result.revoke()
        project.worker()
        with pytest.raises(TaskRevokedError):
            result.get(WAIT_S)
        assert lines(tmp_path / "ran") == []
