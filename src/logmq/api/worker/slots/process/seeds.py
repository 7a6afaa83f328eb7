"""Keeps forked processes from all drawing the same numbers from NumPy's global generator.

Python does that for the module `random`. The program's own generators stay as they are, since it may have seeded them.
"""

import sys


def reseed() -> None:
    """Replace NumPy's generator with a new one, if NumPy has any. `seed` would wait for a lock of the parent."""
    if (random := sys.modules.get("numpy.random")) is not None:
        kind = type(random.get_bit_generator())
        random.set_bit_generator(kind())
