"""The interface of this package: opened by the server and shared by the connections of every protocol."""

import asyncio
import secrets
from collections.abc import Callable
from contextlib import suppress

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.diagnostics.metrics import AuditMetrics, LoginMetrics, QuotaMetrics
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import DiskFull, LogMQError, UnknownUser
from logmq.limits import SECURITY_RELOAD_INTERVAL_S
from logmq.runtime.clock import Clock
from logmq.security.access import ALL, NOTHING, Access, Operation, ResourceType, RuledAccess
from logmq.security.access_rules import AccessRules, Authorizer
from logmq.security.audit import Audit
from logmq.security.authenticator import Authenticator
from logmq.security.freshness import Freshness
from logmq.security.hashing import Hashing
from logmq.security.live_sessions import LiveSessions
from logmq.security.proxies import TrustedProxies
from logmq.security.quotas import Quotas
from logmq.security.rule_store import RuleStore
from logmq.security.session import Session
from logmq.security.tokens import Tokens
from logmq.security.users import Users
from logmq.storage.engine import Meta
from logmq.storage.refreshing import Refresher
from logmq.wire.addresses import plain_address
from logmq.wire.login_method import Method
from logmq.wire.principals import ANONYMOUS, Principal

_log = logger(__name__)

_SECRETS = "secret"
_DECOYS = "decoys"
_CONFIRM_INTERVAL_S = 0.5


class Security:
    """Authentication, access rules, quotas and audit. Created by `open`; clients must log in if `required`."""

    def __init__(self, meta: Meta, config: Config, clock: Clock, secret: bytes) -> None:
        self.required = config.authentication == "required"
        self.freshness: Freshness | None = None
        """Set if other brokers can revoke rights. Protocols check it before they authorize a request."""
        self._meta = meta
        self.refresher = Refresher(meta, self.reload)
        """Brings users, tokens, quotas and rules up to date."""
        self.metrics = LoginMetrics()
        self.proxies = TrustedProxies(config.trusted_proxies)
        self._superusers = frozenset(config.superusers)
        self._hashing = Hashing()
        self.sessions = LiveSessions(self._end, _call_later)
        """Sessions that have logged in."""
        named = self._superusers if self.required else None
        self.users = Users(meta, clock, self._hashing, self.sessions.end_user, named_superusers=named)
        self.tokens = Tokens(meta, clock, self.users, self.refresher.refresh)
        self.authenticator = Authenticator(
            self.users, self.tokens, self._hashing, clock, self.metrics, secret, self.refresher.try_refresh
        )
        self._authorizer = Authorizer(
            AccessRules(), self.is_superuser, everyone_if_no_rule=config.allow_everyone_if_no_acl
        )
        self.rules = RuleStore(
            meta, self._authorizer, self.refresher.refresh, is_wanted=config.authentication != "auto"
        )
        """Access rules, which are only enforced if `required`."""
        self.quotas = Quotas(meta, config, clock, QuotaMetrics())
        """Rate limits of users."""
        self.audit = Audit(AuditMetrics(), clock, _call_later)
        """The log of changes, logins and refusals."""

    @classmethod
    async def open(cls, meta: Meta, config: Config, clock: Clock) -> Security:
        """Load users, tokens, quotas and rules. Raises: Unavailable, StartupError."""
        security = cls(meta, config, clock, await _secret(meta))
        if security.required and config.cluster is not None:
            security.freshness = Freshness(config.cluster_lease_ms / 1000)
        await security.reload()
        return security

    async def reload(self) -> None:
        """Load what another broker of the cluster has changed. Raises: Unavailable, StartupError."""
        await self.users.load()
        await self.tokens.load()
        await self.quotas.reload()
        await self.rules.reload()

    async def follow(self, on_change: Callable[[Callable[[], None]], None], problems: Problems) -> None:
        """Reload after every change of the cluster, until cancelled: other brokers change users and rules too.

        `on_change` is `Membership.on_change`.
        """
        changed = asyncio.Event()
        changed.set()  # changes since `open` were not announced
        on_change(changed.set)
        while True:
            began_s = asyncio.get_running_loop().time()
            try:
                has_changed = await self._catch_up(changed, began_s)
                problems.clear(ProblemKind.ACCESS)
            except LogMQError as error:
                _log.warning("cannot reload users and rules; keeping the current ones", extra={"reason": str(error)})
                problems.report(ProblemKind.ACCESS, f"cannot reload users and rules: {error}", tolerated=1)
                changed.set()
                has_changed = True
            if has_changed:
                await asyncio.sleep(SECURITY_RELOAD_INTERVAL_S)
            with suppress(TimeoutError):
                async with asyncio.timeout_at(None if self.freshness is None else began_s + _CONFIRM_INTERVAL_S):
                    await changed.wait()

    async def _catch_up(self, changed: asyncio.Event, now_s: float) -> bool:
        """Reload if anything has changed, and return whether it has. Raises: as `reload`."""
        if self.freshness is not None:
            await self._meta.refresh()  # sets `changed` if there is news
        has_changed = changed.is_set()
        if has_changed:
            changed.clear()
            await self.reload()
        if self.freshness is not None:
            self.freshness.confirm(now_s)
        return has_changed

    async def delete_user(self, name: str) -> None:
        """Delete a user and its tokens, and end its sessions. Raises: as `Users.delete`."""
        await self.users.delete(name)
        await self.tokens.revoke_all(name)

    def close(self) -> None:
        """End the hashing thread."""
        self._hashing.close()

    def is_superuser(self, principal: Principal) -> bool:
        """Whether it may do everything, by the settings or as a superuser."""
        return principal.name in self._superusers or self.users.is_superuser(principal.name)

    def session(self, protocol: str, address: str, certificate: str | None = None) -> Session:
        """A session for a new client at `address`; `certificate` is the subject of its verified certificate."""
        session = Session(
            protocol,
            address,
            admitted=not self.required,
            access_of=self._access_of,
            rates_of=self.quotas.rates_of,
            on_user=self.sessions.add,
        )
        if certificate is not None:
            session.become(Principal(certificate), Method.CERTIFICATE)
        return session

    def may_copy(self, user: str, address: str, source: str, target: str) -> bool:
        """Whether a principal at this address may read one topic and write to the other."""
        may = self._access_of(Principal.parse(user), address).may
        return may(Operation.READ, ResourceType.TOPIC, source) and may(Operation.WRITE, ResourceType.TOPIC, target)

    def check_write(self, user: str, address: str, topic: str, *, is_user: bool) -> None:
        """Check that a principal at this address may write to a topic; with `is_user`, also that it still exists.

        Raises: NotAuthorized, UnknownUser.
        """
        principal = Principal.parse(user)
        if self.required and is_user and self.users.get(principal.name) is None:
            raise UnknownUser(principal.name)
        self._access_of(principal, address).require(Operation.WRITE, ResourceType.TOPIC, topic)

    def is_restricted(self, user: str) -> bool:
        """Whether access rules apply to a principal: they are enforced, and it is not a superuser."""
        return self.required and not self.is_superuser(Principal.parse(user))

    def charge_produce(self, user: str, size: int) -> float:
        """Charge so many bytes to a principal's produce quota. Returns the seconds until its debt is paid off."""
        bucket = self.quotas.rates_of(Principal.parse(user)).produce
        return 0.0 if bucket is None else bucket.spend(size)

    def _access_of(self, principal: Principal, address: str) -> Access:
        if not self.required:
            return ALL
        if principal == ANONYMOUS:  # rules for `User:*` do not apply to it
            return NOTHING
        return RuledAccess(self._authorizer, principal, plain_address(address))

    def _end(self, session: Session) -> None:
        session.end(admitted=not self.required)


def _call_later(delay_s: float, callback: Callable[[], None]) -> object:
    return asyncio.get_running_loop().call_later(delay_s, callback)


async def _secret(meta: Meta) -> bytes:
    """Random bytes, created once and stored: fake credentials must look the same after a restart."""
    kept = (await meta.entries(_SECRETS)).get(_DECOYS)
    if kept is None:
        kept = secrets.token_hex(32)
        with suppress(DiskFull):  # it is stored at a later start
            await meta.change_entries(_SECRETS, {_DECOYS: kept})
    return bytes.fromhex(kept)
