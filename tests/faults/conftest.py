"""Show a broker's output when one of these tests fails."""

import pytest
from tests.integration.on_failure import pytest_runtest_makereport

__all__ = ["pytest_runtest_makereport"]

pytest.register_assert_rewrite("tests.faults.task_soak")  # so that a wrong outcome is shown
