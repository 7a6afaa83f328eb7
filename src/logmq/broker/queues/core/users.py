"""What queues need to know about users, because they write dead letters on their behalf."""

from typing import Protocol


class QueueUsers(Protocol):
    """The rights and quotas of users. A `user` is a principal as text, such as `User:alice`."""

    def may_copy(self, user: str, address: str, source: str, target: str) -> bool:
        """Whether a user at this address may read one topic and write to the other."""
        ...

    def charge_produce(self, user: str, size: int) -> float:
        """Charge so many bytes to a user's produce quota. Returns the seconds until its debt is paid off."""
        ...
