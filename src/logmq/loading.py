"""Importing much at once, and no more than is needed.

Python looks for garbage after every few hundred new objects. Of the tens of thousands that come with a broker or with a
protocol hardly any is garbage, so the search would only take a tenth of the time.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def loading() -> Iterator[None]:
    """Look for no garbage within this block, in any thread."""
    collects, module_count = gc.isenabled(), len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        # Objects that the program has frozen must stay so. Counting them visits each, so it is done last.
        if len(sys.modules) > module_count and not gc.get_freeze_count():
            gc.freeze()
            gc.unfreeze()  # what was loaded is among the oldest objects now, without having been looked at
        if collects:
            gc.enable()


def hide_hypothesis() -> None:
    """Make Hypothesis look absent to this process, which must be LogMQ's own.

    kio imports it if it is installed. It then takes seconds to make tables of Unicode, while the first Kafka client
    waits, and leaves them in the working directory.
    """
    sys.modules.setdefault("hypothesis", None)  # type: ignore[arg-type]  # None makes an import fail
