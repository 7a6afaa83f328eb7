"""A client that does not read, on a network whose buffers are otherwise endless."""

from tests.simulation.network import End

BUFFER_SIZE = 64 * 1024


def keep_responses(end: End) -> None:
    """Let all that the broker writes to this end stay in its buffer, as when the client does not read."""
    size = 0

    def write(data: bytes) -> None:
        nonlocal size
        had_room = size <= BUFFER_SIZE
        size += len(data)
        if had_room and size > BUFFER_SIZE:
            end.get_protocol().pause_writing()

    end.write = write
    end.get_write_buffer_size = lambda: size
