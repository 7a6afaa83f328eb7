"""Names of the broker's clients."""

from msgspec import Struct

_KIND = "User:"


class Principal(Struct, frozen=True):
    """An identity: a user by name, or the subject of a client's certificate."""

    name: str

    @classmethod
    def parse(cls, text: str) -> Principal:
        """Parse `User:alice`, or `alice` for short."""
        return cls(text.removeprefix(_KIND))

    def __str__(self) -> str:
        """Kafka's notation: `User:alice`."""
        return f"{_KIND}{self.name}"


ANONYMOUS = Principal("ANONYMOUS")
"""A client that has not logged in. Kafka's name for it."""
