"""The entry point of `logmq`. Starts a broker directly, and leaves every other command line to click (app.py).

Click would delay the start of the broker, and stay in its memory for as long as it runs. So the flags of `logmq serve`
are parsed here if they are simple. Anything else, such as `--help` or a misspelt flag, goes to click, which
knows the same flags and has better error messages.
"""

import gc
import os
import sys
from collections.abc import Sequence
from typing import NoReturn


def main(args: Sequence[str] | None = None) -> NoReturn:
    """Run the command line and exit the process with its code."""
    _replace_closed_streams()
    words = sys.argv[1:] if args is None else list(args)
    # Imported late: each command line loads only what it needs.
    if words[:1] == ["serve"]:
        gc.disable()  # startup creates hardly any garbage; server/process.py enables it again
        from logmq.cli.exits import reported  # noqa: PLC0415

        with reported():
            from logmq.cli.broker import read_flags, run_broker  # noqa: PLC0415

            flags = read_flags(words[1:])
            if flags is not None:
                raise SystemExit(run_broker(flags))
        gc.enable()
    from logmq.runtime.loading import loading  # noqa: PLC0415

    with loading():
        from logmq.cli.app import run  # noqa: PLC0415
    raise SystemExit(run(words))


def _replace_closed_streams() -> None:
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:  # as after `>&-`; the next socket must not get its descriptor
            null = os.open(os.devnull, os.O_RDWR)
            os.set_inheritable(null, True)
            setattr(sys, name, os.fdopen(null, "r" if name == "stdin" else "w"))
