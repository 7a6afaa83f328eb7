"""Gives a broker's process a cold page cache, and threads that pause at random lines of the storage engine.

Put this directory and the root of the repository on PYTHONPATH.
"""

from contextlib import ExitStack

from tests.support.shaking import cold_page_cache, shaken

FOR_EVER = ExitStack()
FOR_EVER.enter_context(cold_page_cache())
FOR_EVER.enter_context(shaken("storage", seed=1, probability=0.005))
