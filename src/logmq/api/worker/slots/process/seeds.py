"""Keeps forked processes from all drawing the same numbers from NumPy's global generator.

Python does that for the module `random`. The program's own generators stay as they are, since it may have seeded them.
"""

import sys


def reseed() -> None:
    """Replace NumPy's generator with a new one, if the program has loaded that module."""
    if (random := sys.modules.get("numpy.random")) is not None:
        kind = type(random.get_bit_generator())
        random.set_bit_generator(kind())  # `seed` would wait for ever if a thread of the parent had the lock
