# A worker updates the search index and the references of a page that was published in a transaction.
source "$(dirname "$0")/start.sh"
wagtail start mysite . >start.log
{
    echo "from .dev import *"
    echo "WAGTAIL_ENABLE_UPDATE_CHECK = False"
    cat production.py
} >mysite/settings/checked.py
export DJANGO_SETTINGS_MODULE=mysite.settings.checked

cat >scenario.py <<'PYTHON'
from django.db import transaction
from home.models import HomePage


def publish():
    with transaction.atomic():
        page = HomePage.objects.first().add_child(instance=HomePage(title="Marmalade"))
        page.save_revision().publish()


def found():
    return [page.title for page in HomePage.objects.search("marmalade")]
PYTHON
run() { python manage.py shell --verbosity 0 --command "from scenario import *; $1"; }

python manage.py migrate >migrate.log 2>&1
run "publish(); assert found() == [], 'no worker is running yet'"
python manage.py logmq_worker >worker.log 2>&1 &
eventually run "raise SystemExit(found() != ['Marmalade'])"
eventually has_done wagtail wagtail.tasks.update_reference_index_task 1
