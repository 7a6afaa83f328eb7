"""Empty tasks with results, directly and through nginx with TLS. The router shares the machine with everything else."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.nginx import Nginx

from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run, column
from bench.scenarios.tasks import OURS, measure_at

_DIRECT = "direct"
_ROUTED = "through nginx"


def router(run: Run) -> Rows:
    for contender in OURS:
        rates = {}
        for way in run.in_turns([_DIRECT, _ROUTED]):
            with run.temporary() as directory, _broker(directory, way) as address:
                figures = measure_at(address, directory, contender, run)
            rates[way] = figures[contender.row]
            yield from column(way, figures)
        yield contender.row, {"% of direct": 100 * rates[_ROUTED] / rates[_DIRECT]}


@contextmanager
def _broker(directory: Path, way: str) -> Iterator[str]:
    with LogMQServer(directory, ["--websocket-tunnel", "--insecure"]) as server:
        if way == _DIRECT:
            yield str(server.address)
        else:
            with Nginx(directory.absolute(), [str(server.address)]) as nginx:
                yield nginx.url
        server.kill()  # a clean stop would only take time
