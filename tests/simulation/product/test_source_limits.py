"""Every limit in the code that a model covers gets tiny values there, or has a reason not to."""

import pytest
from tests.simulation.product import index_files
from tests.simulation.product.jobs import tiny_limits as of_jobs
from tests.simulation.product.log import tiny_limits as of_log
from tests.simulation.product.source_limits import KEPT_ENDINGS, limits_in

MODELS = {"jobs": of_jobs, "log": of_log, "index": index_files}
TINY = {
    "jobs": of_jobs.LIMITS | of_jobs.READ_AHEAD,
    "log": of_log.LIMITS | index_files.LIMITS,
    "index": index_files.LIMITS,
}


@pytest.mark.parametrize("model", MODELS)
def test_no_limit_is_forgotten(model):
    limits = limits_in(*MODELS[model].PACKAGES)
    forgotten = [name for name in limits if name not in TINY[model] and not name.endswith(KEPT_ENDINGS)]
    assert not forgotten, f"give these tiny values in {MODELS[model].__name__}, or add them to source_limits.KEPT"


def test_every_kept_limit_exists():
    limits = [name for model in MODELS.values() for name in limits_in(*model.PACKAGES)]
    assert [ending for ending in KEPT_ENDINGS if not any(name.endswith(ending) for name in limits)] == []
