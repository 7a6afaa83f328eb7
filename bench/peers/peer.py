"""What a comparison needs of a broker."""

from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from bench.peers.process import ServerProcess

TOPIC = "bench"


class Peer(Protocol):
    """A broker that can be started."""

    name: str

    def version(self) -> str:
        """Its version as it names it itself. Raises: FileNotFoundError if it is not installed."""
        ...

    def start(self, directory: Path) -> AbstractContextManager[ServerProcess]:
        """Start it on an empty directory; it is stopped when the context is left."""
        ...
