"""A Celery task that ends with `return outbox.enqueue(...)` has done its work, and must not fail."""

import pytest
from kombu.exceptions import EncodeError
from tests.integration.celery.project import Project


@pytest.mark.parametrize("serializer", ["json", "yaml", "pickle"])
def test_a_job_that_the_serializer_refuses_is_stored_as_none(url, log, serializer):
    @log.task
    def ship() -> None:
        """It is local, and so cannot be pickled."""

    with Project(url, result_serializer=serializer, result_accept_content=[serializer]) as project:
        project.app.backend.mark_as_done("id", {"job": ship.job("0-0")})
        assert project.app.AsyncResult("id").result == {"job": None}
        with pytest.raises(EncodeError):
            project.app.backend.mark_as_done("other", [ship.job("0-0"), lambda: None])
