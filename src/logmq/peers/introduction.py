"""How a member finds out which process is at the address of a broker that wants to join.

    member   MAGIC | "who?"
    answer   the name that the process has chosen at random, and written into the keys

The question does not contain the name, so no other server can give the answer. Only a broker that does not serve yet
answers. The name grants nothing: members still prove themselves with handshake.py.
"""

import asyncio
import ssl
from collections.abc import Callable

from logmq.limits import PEER_CONNECT_TIME_MAX_S
from logmq.peers import MAGIC
from logmq.runtime.sources import uuid4

QUESTION = MAGIC + b"who?"


class Introduction:
    """This process's name for one attempt to join, and the means to ask others for theirs."""

    def __init__(self, tls: Callable[[], ssl.SSLContext | None] = lambda: None) -> None:
        """`tls` is that of `Peers`."""
        self.name = uuid4().hex
        self._tls = tls

    async def name_at(self, host: str, port: int) -> str | None:
        """Ask the process at an address; None if it closes the connection. Raises: OSError, including TimeoutError."""
        async with asyncio.timeout(PEER_CONNECT_TIME_MAX_S):
            reader, writer = await asyncio.open_connection(host, port, ssl=self._tls())
            try:
                if not writer.is_closing():
                    writer.write(QUESTION)
                return (await reader.readexactly(len(self.name))).decode(errors="replace")
            except EOFError:
                return None
            finally:
                writer.transport.abort()
