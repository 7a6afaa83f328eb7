"""Tokens, which programs use in place of a user's name and password.

    lmq_ and 43 letters     256 random bits; shown once, when the token is created
    entry token/<user>/<name>    JSON: SHA-256 of the token, created_ms, expires_ms (null: never)

256 random bits cannot be guessed, so the hash needs no salt and no iterations.
"""

import asyncio
import hashlib
import json
import re
import secrets
from collections.abc import Awaitable, Callable

from msgspec import Struct

from logmq.errors import InvalidTokenName, TokenExists, TooManyTokens, UnknownToken, UnknownUser
from logmq.limits import TOKEN_NAME_SIZE_MAX, USER_TOKENS_MAX
from logmq.runtime.clock import Clock
from logmq.security.users import Users
from logmq.storage.engine import Meta

KIND = "token"
PREFIX = "lmq_"
"""Identifies a token to people, and to programs that scan for leaked secrets."""
TOKEN_SIZE = len(PREFIX) + 43
_RANDOM_SIZE = 32
_LIKE_TOKEN = re.compile(rf"{PREFIX}[A-Za-z0-9_-]+")
_NAME = re.compile(rf"[A-Za-z0-9._-]{{1,{TOKEN_NAME_SIZE_MAX}}}")


class Token(Struct, frozen=True):
    """A token as stored, which is not enough to log in with."""

    user: str
    name: str
    hash: str
    created_ms: int
    expires_ms: int | None

    @property
    def key(self) -> str:
        """The key of its entry."""
        return f"{self.user}/{self.name}"

    def is_expired(self, now_ms: int) -> bool:
        """Whether it has expired."""
        return self.expires_ms is not None and now_ms >= self.expires_ms

    def to_entry(self) -> str:
        """The token as stored."""
        return json.dumps({"hash": self.hash, "created_ms": self.created_ms, "expires_ms": self.expires_ms})

    @classmethod
    def from_entry(cls, key: str, entry: str) -> Token:
        """Rebuild a token from its entry in `Meta`."""
        user, _, name = key.partition("/")
        kept = json.loads(entry)
        return cls(user, name, kept["hash"], kept["created_ms"], kept["expires_ms"])


class Tokens:
    """All tokens. Each change survives, and is in force, when its call returns."""

    def __init__(self, meta: Meta, clock: Clock, users: Users, refresh: Callable[[], Awaitable[None]]) -> None:
        """`refresh` loads the users and tokens that other brokers have changed."""
        self._meta = meta
        self._clock = clock
        self._users = users
        self._refresh = refresh
        self._by_key: dict[str, Token] = {}
        self._by_hash: dict[str, Token] = {}
        self._changing = asyncio.Lock()

    async def load(self) -> None:
        """Load the stored tokens."""
        async with self._changing:  # else a change stored meanwhile could be overwritten by older entries
            kept = await self._meta.entries(KIND)
            self._by_key = {key: Token.from_entry(key, entry) for key, entry in kept.items()}
            self._by_hash = {token.hash: token for token in self._by_key.values()}

    def all(self) -> list[Token]:
        """All tokens of existing users, including expired ones, by user and name."""
        return sorted(filter(self._has_user, self._by_key.values()), key=lambda token: (token.user, token.name))

    def _has_user(self, token: Token) -> bool:
        """Whether its user still exists, and is not a new one of the same name."""
        user = self._users.get(token.user)
        return user is not None and user.created_ms <= token.created_ms

    def find(self, text: str) -> Token | None:
        """The token with this text, if it is valid: known, not expired, and its user exists."""
        token = self._by_hash.get(_hash(text)) if len(text) == TOKEN_SIZE else None
        return token if token is not None and self.holds(token) else None

    def holds(self, token: Token) -> bool:
        """Whether a token found earlier is still valid."""
        return (
            self._by_key.get(token.key) == token
            and not token.is_expired(self._clock.now_ms())
            and self._has_user(token)
        )

    async def create(self, user: str, name: str, expires_ms: int | None = None) -> str:
        """Create a token for a user, valid until `expires_ms` (None: forever); returns its text, which is not stored.

        Raises: UnknownUser, InvalidTokenName, TokenExists, TooManyTokens, Unavailable, DiskFull.
        """
        if not _NAME.fullmatch(name):
            raise InvalidTokenName(name)
        text = PREFIX + secrets.token_urlsafe(_RANDOM_SIZE)
        key = f"{user}/{name}"

        def create(former: str | None) -> str:
            known = self._users.get(user)
            if known is None:
                raise UnknownUser(user)
            if former is not None and self._has_user(Token.from_entry(key, former)):
                raise TokenExists(user, name)
            if sum([each.user == user for each in self.all()]) >= USER_TOKENS_MAX:
                raise TooManyTokens(user, USER_TOKENS_MAX)
            made_ms = max(self._clock.now_ms(), known.created_ms)
            return Token(user, name, _hash(text), made_ms, expires_ms).to_entry()

        await self._refresh()
        async with self._changing:
            self._enter(key, await self._meta.revise_entry(KIND, key, create))
        return text

    async def revoke(self, user: str, name: str) -> None:
        """Delete a token. Raises: UnknownToken, Unavailable, DiskFull."""
        key = f"{user}/{name}"

        def revoke(entry: str | None) -> None:
            if entry is None:
                raise UnknownToken(user, name)

        async with self._changing:
            self._enter(key, await self._meta.revise_entry(KIND, key, revoke))

    async def revoke_all(self, user: str) -> None:
        """Delete a user's tokens. Raises: Unavailable, DiskFull."""
        await self._refresh()
        async with self._changing:
            keys = [key for key, token in self._by_key.items() if token.user == user]
            if keys:
                await self._meta.change_entries(KIND, dict.fromkeys(keys))
            for key in keys:
                self._enter(key, None)

    def _enter(self, key: str, entry: str | None) -> None:
        """Adopt an entry that has been stored."""
        if (former := self._by_key.pop(key, None)) is not None:
            del self._by_hash[former.hash]
        if entry is not None:
            token = Token.from_entry(key, entry)
            self._by_key[key] = self._by_hash[token.hash] = token


def without_tokens(text: str) -> str:
    """The text with everything masked that looks like a token or part of one."""
    return _LIKE_TOKEN.sub(f"{PREFIX}...", text)


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
