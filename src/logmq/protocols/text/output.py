"""The writing side of a connection: collects answers, and writes them in few calls."""

import asyncio

from logmq.limits import KIB

OUTPUT_SIZE = 64 * KIB
"""Answers are collected up to this size before they are written: one write costs as much as many answers."""


class TextOutput:
    """The answers to one client. Callers check `full` before they produce more; `write` refuses nothing."""

    __slots__ = ("_answers", "_drained", "_size", "_transport", "full", "written")

    def __init__(self) -> None:
        self._transport: asyncio.Transport | None = None
        self._answers: list[bytes] = []
        self._size = 0
        self._drained: asyncio.Future[None] | None = None
        self.full = False
        """Whether the client has to read before it is sent more."""
        self.written = 0
        """Bytes written in all."""

    @property
    def is_open(self) -> bool:
        """Whether there is a client to write to."""
        return self._transport is not None

    def open(self, transport: asyncio.Transport) -> None:
        """Set the transport to write to."""
        self._transport = transport

    def close(self) -> None:
        """Drop what has not been written: the client is gone."""
        self._transport = None
        self._answers.clear()

    def write(self, answer: bytes) -> None:
        """Add an answer. It is written by the next `flush`, or at once when enough has been collected."""
        self._answers.append(answer)
        self._size += len(answer)
        self.written += len(answer)
        if self._size >= OUTPUT_SIZE:
            self.flush()

    def send(self, answer: bytes) -> None:
        """Write an answer at once, after those that were collected."""
        if self._answers or self._transport is None or self._transport.is_closing():
            self.write(answer)
            self.flush()
        else:
            self.written += len(answer)
            self._transport.write(answer)

    def flush(self) -> None:
        """Pass everything to the transport."""
        answers = self._answers
        if not answers:
            return
        output = answers[0] if len(answers) == 1 else b"".join(answers)
        answers.clear()
        self._size = 0
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(output)

    def pause(self) -> None:
        """The transport's buffer is full."""
        self.full = True

    def resume(self) -> bool:
        """The client has read enough. Returns whether a task was waiting in `drain`."""
        self.full = False
        drained = self._drained
        self._drained = None
        if drained is None:
            return False
        if not drained.done():
            drained.set_result(None)
        return True

    async def drain(self) -> None:
        """Wait until the client has read enough. If it has already, let other clients have their turn."""
        if not self.full:
            await asyncio.sleep(0)
            return
        self._drained = asyncio.get_running_loop().create_future()
        await self._drained
