"""The tools see the outboxes of Django too. The cases are in django/outbox_project/reports.py."""

import pytest
from tests.integration.outbox import test_django

pytestmark = pytest.mark.slow


def test_reports(tmp_path, database_url):
    if database_url.startswith("sqlite"):
        test_django.check_cases(tmp_path, ["reports"], None)
    else:
        test_django.test_on_a_server(tmp_path, database_url, "reports")
