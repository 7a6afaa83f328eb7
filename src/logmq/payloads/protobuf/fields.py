"""What the supported releases of the package `protobuf` report differently about a field."""

from typing import Any


def is_repeated(field: Any) -> bool:
    """Whether a field descriptor is that of a list or a map."""
    try:
        return bool(field.is_repeated)
    except AttributeError:  # before release 6.31; release 7 has no `label`
        return bool(field.label == field.LABEL_REPEATED)
