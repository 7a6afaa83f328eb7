"""Hashing a password takes 10 ms: a thread for it, and a cache for HTTP, where each request carries a password."""

import asyncio
import hmac
import secrets
from collections import OrderedDict
from collections.abc import Callable

from logmq.limits import KNOWN_PASSWORDS_MAX
from logmq.runtime.threads import ThreadPool
from logmq.security.credentials import Credential


class Hashing:
    """One thread for processor-bound work that releases the interpreter's lock."""

    def __init__(self) -> None:
        self._thread = ThreadPool(1, "logmq-login")

    def run[T](self, function: Callable[[], T]) -> asyncio.Future[T]:
        """Run the work there, after what is already queued."""
        return asyncio.get_running_loop().run_in_executor(self._thread, function)

    def close(self) -> None:
        """End the thread; queued work is dropped."""
        self._thread.shutdown(wait=False, cancel_futures=True)


class KnownPasswords:
    """Maps a credential to the keyed hash of its password; the key exists only as long as the process.

    A changed password has a new credential, so that the old entry no longer applies.
    """

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._hashes: OrderedDict[bytes, bytes] = OrderedDict()

    def holds(self, credential: Credential, password: str) -> bool:
        """Whether this password is known to be right; compares in constant time."""
        known = self._hashes.get(credential.stored_key)
        return known is not None and hmac.compare_digest(known, self._hash(password))

    def add(self, credential: Credential, password: str) -> None:
        """Remember a correct password; the oldest entry gives way if there are too many."""
        self._hashes[credential.stored_key] = self._hash(password)
        if len(self._hashes) > KNOWN_PASSWORDS_MAX:
            self._hashes.popitem(last=False)

    def _hash(self, password: str) -> bytes:
        return hmac.digest(self._key, password.encode(), "sha256")
