"""A Celery task that ends with `return outbox.enqueue(...)` has done its work, and must not fail."""

import pytest
from kombu.exceptions import EncodeError
from tests.integration.celery.project import Project

UUID = "01a2c019-c21a-786c-8000-000000000007"


@pytest.mark.parametrize("serializer", ["json", "yaml", "pickle"])
def test_a_job_that_the_serializer_refuses_is_stored_as_its_uuid(url, log, serializer):
    @log.task
    def ship() -> None:
        """It is local, and so cannot be pickled."""

    with Project(url, result_serializer=serializer, result_accept_content=[serializer]) as project:
        project.app.backend.mark_as_done("id", {"job": ship.job(UUID)})
        assert project.app.AsyncResult("id").result == {"job": UUID}
        with pytest.raises(EncodeError):
            project.app.backend.mark_as_done("other", [ship.job("0-0"), lambda: None])
