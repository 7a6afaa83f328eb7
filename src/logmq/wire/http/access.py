"""The calls for access control: rules, logins, users, tokens and quotas."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from logmq.limits import HTTP_RULES_MAX
from logmq.wire.acl import WILDCARD
from logmq.wire.http.call import Call, Query
from logmq.wire.login_method import Method

_Operation = Annotated[str, Meta(description="read, write, create, describe, ... or all")]
ResourceTypeName = Literal["topic", "group", "cluster", "transactional_id", "subject"]


class RuleFields(Struct, frozen=True, forbid_unknown_fields=True):
    """A rule: whether a principal may do something, from some host, to resources with this name or prefix."""

    permission: Literal["allow", "deny"]
    principal: Annotated[str, Meta(description="User:alice, or User:* for everybody")]
    operation: _Operation
    resource_type: ResourceTypeName
    resource_name: Annotated[str, Meta(description="* for all of the type; kafka-cluster for the cluster")]
    pattern_type: Literal["literal", "prefixed"] = "literal"
    host: Annotated[str, Meta(description="an address, or * for all")] = WILDCARD


class NewRules(Struct, frozen=True, forbid_unknown_fields=True):
    """Rules to add."""

    rules: Annotated[list[RuleFields], Meta(min_length=1, max_length=HTTP_RULES_MAX)]


class RulesAnswer(Struct, frozen=True):
    """Rules; `enforced` says whether authentication is on, without which they have no effect."""

    enforced: bool
    rules: list[RuleFields]


class RulesQuery(Query, frozen=True):
    """Selects rules that match all given parameters."""

    permission: Annotated[Literal["allow", "deny"], Meta(description="only allow rules, or only deny rules")] | None = (
        None
    )
    principal: Annotated[str, Meta(description="only rules for this principal")] | None = None
    operation: _Operation | None = None
    resource_type: Annotated[ResourceTypeName, Meta(description="only rules for this type of resource")] | None = None
    resource_name: Annotated[str, Meta(description="the name as it is written in the rule")] | None = None
    pattern_type: (
        Annotated[
            Literal["literal", "prefixed", "match"],
            Meta(description="match: all that apply to a resource of this name, also by prefix or wildcard"),
        ]
        | None
    ) = None
    host: Annotated[str, Meta(description="the host as it is written in the rule")] | None = None


class NewLogin(Struct, frozen=True, forbid_unknown_fields=True):
    """A user and its password."""

    user: str
    password: str


class WhoAnswer(Struct, frozen=True):
    """The current user. `method` is how it logged in, null without a login; a console login ends at `expires_ms`.

    `operations` are those that it may use on the cluster, `creates_topics` says whether it may create any topic.
    """

    principal: str
    method: Method | None
    expires_ms: int | None
    operations: list[str]
    creates_topics: bool


class UserAnswer(Struct, frozen=True):
    """A user, and the SASL mechanisms it can use. `superuser` is also true for a user in the setting `superusers`."""

    user: str
    superuser: bool
    created_ms: int
    mechanisms: list[str]


class UsersAnswer(Struct, frozen=True):
    """All users by name."""

    users: list[UserAnswer]


class NewUser(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A user to create."""

    user: str
    password: str
    superuser: bool = False


class NewPassword(Struct, frozen=True, forbid_unknown_fields=True):
    """A new password."""

    password: str


class TokenAnswer(Struct, frozen=True):
    """A token without its secret; `expires_ms` is null if it is valid until revoked."""

    user: str
    name: str
    created_ms: int
    expires_ms: int | None


class TokensAnswer(Struct, frozen=True):
    """Tokens by user and name."""

    tokens: list[TokenAnswer]


class NewToken(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A token to create."""

    user: str
    name: str
    expires_ms: Annotated[int, Meta(ge=0, le=2**53, description="milliseconds since 1970; null: never")] | None = None


class MadeToken(Struct, frozen=True):
    """A new token, which is shown only this once."""

    user: str
    name: str
    expires_ms: int | None
    token: str


class QuotaRates(Struct, frozen=True, forbid_unknown_fields=True):
    """Rate limits in bytes per second; null means that the default applies."""

    produce: int | None = None
    fetch: int | None = None


class UserQuota(Struct, frozen=True):
    """A user's own quota."""

    user: str
    produce: int | None
    fetch: int | None


class QuotasAnswer(Struct, frozen=True):
    """The quotas that were set: the default, and those of users by name."""

    default: QuotaRates
    users: list[UserQuota]


LIST_RULES = Call("GET", "/acls", query=RulesQuery, answer=RulesAnswer)
ADD_RULES = Call("POST", "/acls", body=NewRules, answer=RulesAnswer)
REMOVE_RULES = Call("DELETE", "/acls", query=RulesQuery, answer=RulesAnswer)
LOG_IN = Call("POST", "/login", body=NewLogin, answer=WhoAnswer)
LOG_OUT: Call[None] = Call("POST", "/logout")
WHO_AM_I = Call("GET", "/whoami", answer=WhoAnswer)
LIST_USERS = Call("GET", "/users", answer=UsersAnswer)
CREATE_USER = Call("POST", "/users", body=NewUser, answer=UserAnswer)
DELETE_USER: Call[None] = Call("DELETE", "/users/{user}")
CHANGE_PASSWORD: Call[None] = Call("PUT", "/users/{user}/password", body=NewPassword)
LIST_TOKENS = Call("GET", "/tokens", answer=TokensAnswer)
CREATE_TOKEN = Call("POST", "/tokens", body=NewToken, answer=MadeToken)
REVOKE_TOKEN: Call[None] = Call("DELETE", "/tokens/{user}/{name}")
LIST_QUOTAS = Call("GET", "/quotas", answer=QuotasAnswer)
SET_DEFAULT_QUOTA: Call[None] = Call("PUT", "/quotas/default", body=QuotaRates)
REMOVE_DEFAULT_QUOTA: Call[None] = Call("DELETE", "/quotas/default")
SET_QUOTA: Call[None] = Call("PUT", "/quotas/users/{user}", body=QuotaRates)
REMOVE_QUOTA: Call[None] = Call("DELETE", "/quotas/users/{user}")
