"""The snapshot of the public names is current, so a review shows each name that is added or removed."""

from tests.compatibility import public_names


def test_the_snapshot_has_exactly_the_names_that_exist():
    assert public_names.recorded() == public_names.in_the_code(), "run `python -m tests.compatibility.public_names`"
