"""A restored directory continues its backup only if the operator says so."""

import shutil
from pathlib import Path

import pytest
from tests.integration.backup.backup_state import values
from tests.integration.broker import logmq

from logmq import Broker
from logmq.errors import StartupError


def restore(tmp_path: Path, name: str) -> Path:
    code, output = logmq("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={tmp_path / name}")
    assert (code, "--backup-takeover" in output, "--backup none" in output) == (0, True, True)
    return tmp_path / name


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    """The backup of the stopped broker in `production`."""
    with Broker(tmp_path / "production", backup=tmp_path / "backup") as production:
        production.append("t", "first")
    return tmp_path / "backup"


@pytest.mark.parametrize("settings", [{}, {"backup_restore": True, "backup_fence": True}])
def test_a_rehearsal_with_the_settings_of_an_idle_broker_leaves_its_backup_alone(tmp_path, backup, settings):
    """That still holds after the rehearsal has run without a backup, and with a backup of its own."""
    rehearsal = restore(tmp_path, "rehearsal")
    for own_backup in ("none", tmp_path / "other", "none"):
        with pytest.raises(StartupError, match=r"add --backup none.*start once with --backup-takeover$"):
            Broker(rehearsal, backup=backup, **settings).start()
        with Broker(rehearsal, backup=own_backup, **settings) as broker:
            broker.append("t", "rehearsed")

    with Broker(tmp_path / "production", backup=backup, **settings) as production:
        production.append("t", "later")
    assert values(restore(tmp_path, "new"), "t") == ["first", "later"]


def test_a_copy_of_the_directory_needs_the_flag_and_a_moved_directory_does_not(tmp_path, backup):
    copy = shutil.copytree(tmp_path / "production", tmp_path / "copy")
    with pytest.raises(StartupError, match="restored or copied"):
        Broker(copy, backup=backup).start()
    Broker(copy, backup=backup, backup_takeover=True).start().close()

    Broker(copy.rename(tmp_path / "moved"), backup=backup).start().close()


def test_a_replacement_needs_the_flag_for_one_start(tmp_path, backup):
    new = restore(tmp_path, "new")
    Broker(new, backup=backup, backup_takeover=True).start().close()
    with Broker(new, backup=backup, backup_protect=True) as broker:
        broker.append("t", "later")

    assert values(restore(tmp_path, "third"), "t") == ["first", "later"]
    with pytest.raises(StartupError, match="another broker has taken it over"):
        Broker(tmp_path / "production", backup=backup).start()


def test_a_broker_that_has_restored_itself_takes_over_also_after_a_restart_unless_it_is_protected(tmp_path, backup):
    new = tmp_path / "new"
    for takeover in (False, True):
        with pytest.raises(StartupError, match="without backup_protect"):
            Broker(new, backup=backup, backup_restore=True, backup_protect=True, backup_takeover=takeover).start()
    with pytest.raises(StartupError, match="--backup-takeover"):
        Broker(new, backup=backup).start()

    with Broker(new, backup=backup, backup_restore=True) as broker:
        broker.append("t", "later")
    assert values(restore(tmp_path, "third"), "t") == ["first", "later"]
