"""`logmq top`: a live view of the broker."""

import asyncio
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

import click

from logmq.cli.options.broker import server_option
from logmq.cli.options.parameters import Quantity, parse_seconds
from logmq.cli.output import dashboard
from logmq.cli.output.dashboard import Sample, SampleRates, rates, take_sample
from logmq.cli.output.terminal import print_table
from logmq.client.address import Address
from logmq.client.errors import CannotConnect, ConnectionLost
from logmq.client.http_link import HttpLink
from logmq.remote.calls import over_http


@click.command()
@click.option(
    "interval_ms",
    "--interval",
    type=Quantity("time", parse_seconds, "5s (200ms at least)", minimum=200),
    default="2s",
    help="Time between refreshes, such as 5s.",
)
@server_option
def top(interval_ms: int, server: Address) -> None:
    """Show live throughput, the busiest topics and consumer lag.

    Press r, m, s or n to sort by rate, messages, size or name, and q to quit. Without a terminal, it prints once.

    The lag of a queue is its ready jobs. If any jobs wait for a key or a parent, the screen has the column WAITING.
    """
    show = partial(_watch, server) if sys.stdout.isatty() else _print_once
    over_http(server, lambda link: show(link, interval_ms / 1000))


async def _print_once(link: HttpLink, interval_s: float) -> None:
    before = await take_sample(link)
    await asyncio.sleep(interval_s)
    found = rates(before, await take_sample(link))
    click.echo("\n".join([*dashboard.summary(found), ""]))
    print_table(dashboard.TOPIC_HEADERS, dashboard.topic_rows(found, "r"))
    click.echo()
    print_table(dashboard.GROUP_HEADERS, dashboard.group_rows(found, "r"))


async def _watch(server: Address, link: HttpLink, interval_s: float) -> None:
    """Draw until q is pressed."""
    from rich.live import Live  # noqa: PLC0415 - needed only on a terminal

    order, title = "r", f"LogMQ at {server}"
    now = await take_sample(link)
    found = rates(now, now)
    with pressed_keys() as keys, Live(screen=True, auto_refresh=False) as live:
        while True:
            live.update(dashboard.picture(title, found, order, live.console.height), refresh=True)
            pressed = ""
            with suppress(TimeoutError):
                async with asyncio.timeout(interval_s):
                    pressed = await keys.get()
            if "q" in pressed:
                return
            order = next((key for key in pressed if key in dashboard.ORDERS), order)
            if not pressed:
                title, now, found = await _next(link, server, now, found)


async def _next(link: HttpLink, server: Address, before: Sample, shown: SampleRates) -> tuple[str, Sample, SampleRates]:
    """The next title, sample and rates; the previous ones with a note while the broker cannot be reached."""
    try:
        now = await take_sample(link)
    except (CannotConnect, ConnectionLost) as error:
        return f"{error}; retrying", before, shown
    return f"LogMQ at {server}", now, rates(before, now)


@contextmanager
def pressed_keys() -> Iterator[asyncio.Queue[str]]:
    """A queue of key presses, read without Enter or echo. It stays empty without a terminal, and on Windows."""
    pressed: asyncio.Queue[str] = asyncio.Queue()
    if sys.platform == "win32" or not sys.stdin.isatty():
        yield pressed
        return
    import termios  # noqa: PLC0415 - Windows has neither
    import tty  # noqa: PLC0415

    terminal, loop = sys.stdin.fileno(), asyncio.get_running_loop()
    before = termios.tcgetattr(terminal)
    tty.setcbreak(terminal)
    loop.add_reader(terminal, lambda: pressed.put_nowait(os.read(terminal, 64).decode(errors="ignore")))
    try:
        yield pressed
    finally:
        loop.remove_reader(terminal)
        termios.tcsetattr(terminal, termios.TCSADRAIN, before)
