"""Trees wait for the outboxes of Django too. The cases are in django/outbox_project/trees.py."""

import pytest
from tests.integration.outbox import test_django

pytestmark = pytest.mark.slow


def test_trees(tmp_path, database_url):
    if database_url.startswith("sqlite"):
        test_django.check_cases(tmp_path, ["trees"], None)
    else:
        test_django.test_on_a_server(tmp_path, database_url, "trees")
