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

    @property
    def has_stray_space(self) -> bool:
        """Whether the name begins or ends with a space, as no client's does. A certificate's subject escapes one."""
        return self.name.startswith(" ") or (self.name.endswith(" ") and not self.name.endswith("\\ "))

    def __str__(self) -> str:
        """Kafka's notation: `User:alice`."""
        return f"{_KIND}{self.name}"


ANONYMOUS = Principal("ANONYMOUS")
"""A client that has not logged in. Kafka's name for it."""
