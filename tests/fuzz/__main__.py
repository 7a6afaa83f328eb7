"""`python -m tests.fuzz TARGET` fuzzes a parser from a seed, or guided by coverage with --atheris.

Atheris (https://github.com/google/atheris) is not among what `make` installs: `pip install atheris`. What stands behind
`--` goes to its libFuzzer, such as `-- -max_total_time=600`; new inputs are kept in the directory that --keep names.
"""

import argparse
import sys
from itertools import count
from pathlib import Path

from tests.fuzz.target import CORPUS

_BLOCK = 100_000


def main() -> None:
    """Read the command line and run a target."""
    names = sorted(path.name for path in CORPUS.iterdir())
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__)
    parser.add_argument("target", choices=names)
    parser.add_argument("--seed", type=int, default=17)
    parser.add_argument("--first", type=int, default=0, help="the number of the first input")
    parser.add_argument("--count", type=int, default=0, help="0 goes on until it is interrupted")
    parser.add_argument("--atheris", action="store_true")
    parser.add_argument("--keep", type=Path, default=None)
    ours, more = _split(sys.argv[1:])
    options = parser.parse_args(ours)
    if options.atheris:
        _guide(options.target, options.keep, more)
    else:
        _run(options.target, options.first, options.count, options.seed)


def _run(name: str, first: int, input_count: int, seed: int) -> None:
    from tests.fuzz.campaign import run  # noqa: PLC0415 - with what it tests, which Atheris must see first
    from tests.fuzz.targets import TARGETS  # noqa: PLC0415

    if input_count:
        print(run(TARGETS[name], input_count, seed, first=first))
        return
    for start in count(first, _BLOCK):
        print(run(TARGETS[name], _BLOCK, seed, first=start), flush=True)


def _split(arguments: list[str]) -> tuple[list[str], list[str]]:
    """What stands before `--` and behind it."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    return arguments[:end], arguments[end + 1 :]


def _guide(name: str, keep: Path | None, more: list[str]) -> None:
    import atheris  # noqa: PLC0415 - only here, and only where somebody has installed it

    with atheris.instrument_imports(include=["logmq"]):
        from tests.fuzz.targets import TARGETS  # noqa: PLC0415

    directories = []
    if keep is not None:
        keep.mkdir(parents=True, exist_ok=True)
        directories.append(str(keep))
    with TARGETS[name].opened() as feed:
        atheris.Setup([sys.argv[0], *more, *directories, str(CORPUS / name)], feed)
        atheris.Fuzz()


if __name__ == "__main__":
    main()
