"""Users: their names and credentials, in memory and as entries in `Meta`.

entry user/<name>     JSON: superuser, created_ms, scram: the credential for each mechanism;
                      after a change also change_count, and previous: the credentials that were replaced last
"""

import asyncio
import json
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from logmq.errors import InvalidUserName, LastSuperuser, TooManyUsers, UnknownUser, UserExists
from logmq.limits import USER_COUNT_MAX, USER_NAME_SIZE_MAX
from logmq.runtime.clock import Clock
from logmq.security.credentials import Credential, Mechanism
from logmq.security.hashing import Hashing
from logmq.storage.engine import Meta
from logmq.values.passwords import check_password
from logmq.wire.principals import ANONYMOUS

KIND = "user"
_NAME = re.compile(rf"[A-Za-z0-9._@+-]{{1,{USER_NAME_SIZE_MAX}}}")


class User(Struct, frozen=True):
    """A user with its credentials."""

    name: str
    superuser: bool
    created_ms: int
    credentials: Mapping[Mechanism, Credential] = field(default_factory=dict)
    previous: Mapping[Mechanism, Credential] = field(default_factory=dict)
    """The credentials of the last password. They let nobody in, but tell a stale password from a guess."""
    change_count: int = 0

    @property
    def version(self) -> tuple[int, int]:
        """Differs after any change, and for a later user with the same name."""
        return self.created_ms, self.change_count

    def with_credentials(self, credentials: Mapping[Mechanism, Credential]) -> User:
        """A copy of the user with these credentials. Those that they replace are remembered in `previous`."""
        replaced = {mechanism: old for mechanism, old in self.credentials.items() if credentials.get(mechanism) != old}
        previous = {**self.previous, **replaced}
        previous = {mechanism: old for mechanism, old in previous.items() if mechanism in credentials}
        return replace(self, credentials=credentials, previous=previous, change_count=self.change_count + 1)

    @property
    def password(self) -> Credential | None:
        """The credential used to check a password in clear."""
        return self.credentials.get(Mechanism.SHA_256) or self.credentials.get(Mechanism.SHA_512)

    def to_entry(self) -> str:
        """The user as stored."""
        fields = {"superuser": self.superuser, "created_ms": self.created_ms, "scram": _to_fields(self.credentials)}
        if self.change_count:
            fields |= {"previous": _to_fields(self.previous), "change_count": self.change_count}
        return json.dumps(fields)

    @classmethod
    def from_entry(cls, name: str, entry: str) -> User:
        """Rebuild a user from its entry in `Meta`."""
        kept = json.loads(entry)
        credentials = _from_fields(kept["scram"])
        previous = _from_fields(kept.get("previous", {}))
        return cls(name, kept["superuser"], kept["created_ms"], credentials, previous, kept.get("change_count", 0))


def _to_fields(credentials: Mapping[Mechanism, Credential]) -> dict[str, Any]:
    return {mechanism: credential.to_fields() for mechanism, credential in credentials.items()}


def _from_fields(stored: dict[str, Any]) -> dict[Mechanism, Credential]:
    return {Mechanism(name): Credential.from_fields(Mechanism(name), fields) for name, fields in stored.items()}


def check_user_name(name: str) -> str:
    """Return the name if it is a valid user name. None looks like a certificate's subject, or is ANONYMOUS.

    Raises: InvalidUserName.
    """
    if not _NAME.fullmatch(name) or name.upper() == ANONYMOUS.name:
        raise InvalidUserName(name)
    return name


class Users:
    """All users. Each change survives, and is in force for new logins, when its call returns."""

    def __init__(
        self,
        meta: Meta,
        clock: Clock,
        hashing: Hashing,
        on_gone: Callable[[str], None] = lambda _: None,
        *,
        named_superusers: Collection[str] | None = None,
    ) -> None:
        """`on_gone` is called with the name of each deleted user.

        With `named_superusers`, which is the setting `superusers`, the last superuser cannot be deleted.
        """
        self._named_superusers = named_superusers
        self._meta = meta
        self._clock = clock
        self._hashing = hashing
        self._by_name: dict[str, User] = {}
        self._changing = asyncio.Lock()
        self._on_gone = on_gone

    async def load(self) -> None:
        """Load the stored users, which another broker of the cluster may have changed."""
        async with self._changing:  # else a change stored meanwhile could be overwritten by older entries
            kept = await self._meta.entries(KIND)
            found = {name: User.from_entry(name, entry) for name, entry in kept.items()}
            gone = [name for name, known in self._by_name.items() if not _is_same(known, found.get(name))]
            # Unchanged users stay the same objects: console logins are valid only while they do.
            self._by_name = {
                name: known if (known := self._by_name.get(name)) == user else user for name, user in found.items()
            }
            for name in gone:
                self._on_gone(name)

    def __len__(self) -> int:
        return len(self._by_name)

    def get(self, name: str) -> User | None:
        """The user with this name."""
        return self._by_name.get(name)

    def all(self) -> list[User]:
        """All users by name."""
        return [self._by_name[name] for name in sorted(self._by_name)]

    def is_superuser(self, name: str) -> bool:
        """Whether this user was created as a superuser."""
        user = self._by_name.get(name)
        return user is not None and user.superuser

    async def add(self, name: str, password: str, *, superuser: bool = False) -> None:
        """Create a user. Raises: InvalidUserName, InvalidPassword, UserExists, TooManyUsers, Unavailable, DiskFull."""
        check_user_name(name)
        credentials = await self._credentials(password, {})

        def add(user: User | None) -> User:
            if user is not None:
                raise UserExists(name)
            return User(name, superuser, self._clock.now_ms(), credentials)

        await self._change(name, add)

    async def add_first(self, password: str) -> None:
        """Create the superuser `root`, unless there are users. Raises: InvalidPassword, Unavailable, DiskFull."""
        if not self._by_name:
            with suppress(UserExists):  # another broker was faster
                await self.add("root", password, superuser=True)

    async def set_password(self, name: str, password: str) -> None:
        """Give a user another password. Raises: InvalidPassword, UnknownUser, Unavailable, DiskFull."""
        known = self.get(name)
        credentials = await self._credentials(password, {} if known is None else known.credentials)
        await self._change(name, lambda user: _known(name, user).with_credentials(credentials))

    async def delete(self, name: str) -> None:
        """Delete a user and end its sessions. Raises: UnknownUser, LastSuperuser, Unavailable, DiskFull."""

        def delete(user: User | None) -> None:
            _known(name, user)

        await self._change(name, delete)

    async def alter_credentials(self, name: str, puts: Sequence[Credential], removals: Sequence[Mechanism]) -> None:
        """Set and remove single credentials, as Kafka clients do: the first one creates a user, and removing the last
        deletes it.

        Raises:
            UnknownUser: a credential that is to be removed is not there.
            InvalidUserName, LastSuperuser, TooManyUsers, Unavailable, DiskFull.
        """

        def alter(user: User | None) -> User | None:
            credentials = dict(user.credentials) if user else {}
            for mechanism in removals:
                if credentials.pop(mechanism, None) is None:
                    raise UnknownUser(name, f" with a credential for {mechanism}")
            credentials |= {credential.mechanism: credential for credential in puts}
            if not credentials:
                return None
            known = user or User(check_user_name(name), False, self._clock.now_ms())
            return known.with_credentials(credentials)

        await self._change(name, alter)

    async def _credentials(self, password: str, former: Mapping[Mechanism, Credential]) -> dict[Mechanism, Credential]:
        """The credentials for a new password: 10 ms of a processor for SHA-256 and 20 ms for SHA-512, side by side."""
        check_password(password)

        def make(mechanism: Mechanism) -> Credential:
            return Credential.of_password(mechanism, password, former.get(mechanism))

        second = asyncio.create_task(asyncio.to_thread(make, Mechanism.SHA_512))
        first = await self._hashing.run(lambda: make(Mechanism.SHA_256))
        return {Mechanism.SHA_256: first, Mechanism.SHA_512: await second}

    async def _change(self, name: str, change: Callable[[User | None], User | None]) -> None:
        """Change a user as it is stored, since another broker may just have deleted it. None stands for no user."""

        def revise(entry: str | None) -> str | None:
            user = change(None if entry is None else User.from_entry(name, entry))
            if user is not None and entry is None and len(self._by_name) >= USER_COUNT_MAX:
                raise TooManyUsers(USER_COUNT_MAX)
            return None if user is None else user.to_entry()

        async with self._changing:
            entry = await self._meta.revise_entry(KIND, name, revise, partial(self._keep_a_superuser, name))
            before = self._by_name.pop(name, None)
            if entry is not None:
                self._by_name[name] = User.from_entry(name, entry)
            if before is not None and not _is_same(before, self._by_name.get(name)):
                self._on_gone(name)

    async def _keep_a_superuser(self, name: str, new_entry: str | None) -> None:
        """Check the deletion of a user against the stored users. Raises: LastSuperuser, Unavailable."""
        named = self._named_superusers
        if named is None or new_entry is not None:
            return
        has_certificate = any(not _NAME.fullmatch(one) for one in named)
        if has_certificate:
            return

        stored = await self._meta.entries(KIND)
        superusers = [one for one, entry in stored.items() if one in named or json.loads(entry)["superuser"]]
        if superusers == [name]:
            raise LastSuperuser(name)


def _known(name: str, user: User | None) -> User:
    if user is None:
        raise UnknownUser(name)
    return user


def _is_same(user: User, other: User | None) -> bool:
    """Whether `other` is this very user, and not one that was created later with the same name."""
    return other is not None and other.created_ms == user.created_ms
