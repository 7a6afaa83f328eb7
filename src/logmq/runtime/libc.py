"""Functions of the C library that Python does not offer, or not in every build."""

from collections.abc import Callable


def c_function(name: str) -> Callable[..., int] | None:
    """The function with this name, or None if there is none. A call releases the GIL and sets `ctypes.get_errno`."""
    try:
        import ctypes  # noqa: PLC0415 - it slows the start, and some builds of Python lack it

        return getattr(ctypes.CDLL(None, use_errno=True), name, None)
    except ImportError, OSError:
        return None
