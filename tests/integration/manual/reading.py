"""Finds the examples of a page, and runs them as a reader would."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.integration.broker import BrokerProcess, environment
from tests.integration.manual.shells import shell

ROOT = Path(__file__).parents[3]
END_OF_STEP = "-- end of step --"
_LEFT_OUT = re.compile(r"\b(serve|verify|dump|cluster|worker\.py|kcat|nc|curl|xxd|pip|make|venv|pytest|mkdir|cd)\b")
"""Installing, commands for a stopped broker or until Ctrl-C, and other programs, which other tests run."""


def examples(page: str) -> Iterator[tuple[str, str, str | None]]:
    """Each example as its kind (a file name, `python` or `sh`), its code, and its output if the page shows it."""
    pattern = r"(?:\bas\s`([\w/]+\.py)`:\n\n)?^```(python|sh|console)\n(.*?)^```(?:\n\n```text\n(.*?)```)?"
    for file, language, code, shown in re.findall(pattern, (ROOT / page).read_text(), re.MULTILINE | re.DOTALL):
        if language == "python":
            yield file or language, code, shown or None
            continue
        steps = re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", code, re.MULTILINE)
        for line, printed in steps or [(line, None) for line in code.splitlines()]:
            if not _LEFT_OUT.search(line):
                yield "sh", line, printed


def follow(steps: Iterable[tuple[str, str, str | None]], folder: Path, address: str) -> None:
    """One interpreter runs the Python examples. A worker without a timeout keeps running beside the later steps."""
    program = f"import sys\nfor step in sys.stdin: exec(eval(step)); print({END_OF_STEP!r}, flush=True)"
    with ExitStack() as terminals:
        interpreter = terminals.enter_context(running([sys.executable, "-c", program], folder, address))
        for kind, code, shown in steps:
            if kind == "python":
                printed = output_of(interpreter, code.replace("127.0.0.1:8080", address))
                assert printed == (shown or ""), (code, printed)
            elif kind != "sh":
                (folder / kind).parent.mkdir(exist_ok=True)
                (folder / kind).write_text(code)
            elif code.startswith("logmq worker") and "--timeout" not in code:
                command = [sys.executable, "-m", *code.removesuffix("&").split()]
                terminals.enter_context(running(command, folder, address))
            else:
                line = code.replace("localhost:8080", address)
                printed = shell(f"exec 2>&1; {line}", folder, {"LOGMQ_SERVER": address})
                assert shown is None or printed == shown, (code, printed)


def type_the_readmes_lines_into_nc(broker: BrokerProcess) -> None:
    """Each command gets the answer that the README shows."""
    (conversation,) = re.findall(r"^```text\n(.*?)^```", (ROOT / "README.md").read_text(), re.MULTILINE | re.DOTALL)
    lines = iter(conversation.splitlines()[1:])
    with broker.client() as client:
        for command, answer in zip(lines, lines, strict=True):
            assert client.ask(command.encode()).decode() == answer


@contextmanager
def running(command: list[str], cwd: Path, server: str) -> Iterator[subprocess.Popen[str]]:
    """A program in another of the reader's terminals."""
    variables = environment({"LOGMQ_SERVER": server})
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=cwd, env=variables, start_new_session=True, **pipes) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def output_of(interpreter: subprocess.Popen[str], code: str) -> str:
    print(repr(code), file=interpreter.stdin, flush=True)
    lines = []
    while (line := interpreter.stdout.readline()) != f"{END_OF_STEP}\n":
        assert line, code
        lines.append(line)
    return "".join(lines)
