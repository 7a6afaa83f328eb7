# The steps of a job run on a Celery worker.
source "$(dirname "$0")/start.sh"
export DAGSTER_HOME=$PWD DAGSTER_DISABLE_TELEMETRY=1
echo "telemetry: {enabled: false}" >dagster.yaml

cat >sums.py <<'PYTHON'
from pathlib import Path

from dagster import job, op
from dagster_celery import celery_executor


@op
def seven():
    return 7


@op
def total(one, other):
    Path("total").write_text(str(one + other))


@job(executor_def=celery_executor)
def sums():
    total(seven(), seven())
PYTHON

dagster instance info >instance.log 2>&1 # or two processes would create its database at once
dagster-celery worker start -A dagster_celery.app -y celery.yaml -- --concurrency 2 >worker.log 2>&1 &
timeout --signal KILL 300 dagster job execute --python-file sums.py --config celery.yaml >job.log 2>&1
grep -qx 14 total
eventually has_done dagster execute_plan 3
