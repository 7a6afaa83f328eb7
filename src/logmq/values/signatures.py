"""Reads the signatures of functions. The linter bans `inspect.signature` elsewhere, since it evaluates annotations."""

import inspect
from annotationlib import Format
from collections.abc import Callable


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """The signature of a function, even if an annotation names something that does not exist at run time."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
