"""The options that keep a job from starting: `after`, `unique`, `exclusive`, `limit`, `expires`, and their details.

They become job headers (records/job_headers.py), and the broker decides on them. So they cannot race, and hold for the
workers of every release.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, cast

from logmq.api.arguments.job_uuids import JobOrUuid, uuid_of
from logmq.api.arguments.limits import checked_places, checked_rate
from logmq.api.arguments.values import Duration, duration_ms, milliseconds
from logmq.api.refusals import RefusedTypeError, RefusedValueError
from logmq.api.task_queue.keys import Key, key_of
from logmq.api.task_queue.limit import Limit
from logmq.api.task_queue.signature import TaskSignature
from logmq.api.task_queue.unique_headers import checked_header_names, counted_values, own_names
from logmq.limits import JOB_DELAY_MAX_MS, JOB_PARENTS_MAX
from logmq.records import job_headers
from logmq.values.arguments import checked

if TYPE_CHECKING:
    from logmq.api.task_queue.messages import Call
    from logmq.api.task_queue.middleware import TaskCall

_NO_SHORT_LIMIT = "cannot have a max_per_key above 1, since equal calls would run at once; use limit=logmq.Limit(...)"


type KeyRule = bool | str | Callable[[TaskCall], object]
"""True for all arguments, a constant key, or a function that returns the key of a call."""
type LimitRule = Limit | Literal[False]
type Parent = JobOrUuid

type _Headers = list[tuple[str, bytes | None]]


class ConditionOptions(NamedTuple):
    """The checked options. None stands for one that was not given."""

    after: bytes | None = None
    even_if_failed: bool | None = None
    unique: KeyRule | None = None
    exclusive: KeyRule | None = None
    expires: bytes | None = None
    max_per_key: int = 1
    rate_per_key: float | None = None
    debounce_ms: int | None = None
    """With 0, the jobs are unique and are not debounced."""
    max_debounce_ms: int | None = None
    unique_headers: frozenset[str] | None = None
    """The headers whose values are part of a unique key."""
    limit: LimitRule | None = None

    def changed(
        self,
        *,
        after: Parent | Iterable[Parent] | None = None,
        even_if_failed: bool | None = None,
        unique: KeyRule | None = None,
        unique_headers: Iterable[str] | None = None,
        exclusive: KeyRule | None = None,
        limit: LimitRule | None = None,
        expires: Duration | datetime | None = None,
        max_per_key: int | None = None,
        rate_per_key: float | None = None,
        debounce: Duration | None = None,
        max_debounce: Duration | None = None,
    ) -> ConditionOptions:
        """A copy with the options that are given. Raises: TypeError, ValueError."""
        if debounce is not None and unique is None and not self.unique:
            unique = True
        changed = ConditionOptions(
            self.after if after is None else _uuids_of(after),
            self.even_if_failed if even_if_failed is None else checked(even_if_failed, bool, "even_if_failed"),
            self.unique if unique is None else _checked_rule(unique, "unique"),
            self.exclusive if exclusive is None else _checked_rule(exclusive, "exclusive"),
            self.expires if expires is None else _expiry_of(expires),
            self.max_per_key if max_per_key is None else checked_places(max_per_key, "max_per_key"),
            self.rate_per_key if rate_per_key is None else checked_rate(rate_per_key, "rate_per_key"),
            self.debounce_ms if debounce is None else duration_ms(debounce, "debounce", 0, JOB_DELAY_MAX_MS),
            self.max_debounce_ms
            if max_debounce is None
            else duration_ms(max_debounce, "max_debounce", 0, JOB_DELAY_MAX_MS),
            self.unique_headers if unique_headers is None else checked_header_names(unique_headers),
            self.limit if limit is None else _checked_limit(limit),
        )
        if changed.limit and changed.has_short_limit:
            raise ValueError("a job has one limit, so put max_per_key and rate_per_key into its logmq.Limit instead")
        for option, given in (("max_per_key", max_per_key), ("rate_per_key", rate_per_key)):
            if given is not None and not changed.exclusive:
                raise ValueError(f"{option} needs exclusive, which gives each job its key")
        if max_debounce is not None and changed.debounce_ms is None:
            raise ValueError("max_debounce needs debounce")
        if changed.debounce_ms:
            _check_debounced(changed, changed.debounce_ms)
        if changed.unique and changed.max_per_key > 1:
            raise ValueError(f"a unique task {_NO_SHORT_LIMIT}")
        return changed

    @property
    def has_keys(self) -> bool:
        """Whether the jobs are unique or exclusive, or have a limit."""
        return bool(self.unique or self.exclusive or self.limit)

    @property
    def has_short_limit(self) -> bool:
        """Whether `max_per_key` or `rate_per_key` gives the jobs a limit."""
        return bool(self.exclusive) and (self.max_per_key > 1 or self.rate_per_key is not None)

    def without_limit(self) -> ConditionOptions:
        """A copy that gives the jobs no limit, in either form."""
        exclusive = False if self.max_per_key > 1 else self.exclusive
        return self._replace(limit=None, exclusive=exclusive, max_per_key=1, rate_per_key=None)

    def headers(self, call: TaskCall, stored: Call | None = None) -> _Headers:
        """The job headers for a call, whose arguments are `stored` if it has any.

        Raises: TypeError, ValueError, and whatever the function for a key raises.
        """
        headers: _Headers = []
        if self.after:
            headers.append((job_headers.AFTER, self.after))
        if self.after and self.even_if_failed:
            headers.append((job_headers.EVEN_IF_FAILED, b"true"))
        if self.expires is not None:
            headers.append((job_headers.EXPIRES, self.expires))

        unique = _key_of(self.unique, call, stored)
        if unique is not None and (call.headers or self.unique_headers):
            unique = self._with_headers(unique, call)
        exclusive = unique if self.exclusive is None else _key_of(self.exclusive, call, stored)
        keys = [(job_headers.UNIQUE, unique), (job_headers.EXCLUSIVE, exclusive)]
        headers += [(name, key.own) for name, key in keys if key is not None]
        if exclusive is not None and exclusive.line != exclusive.own:
            headers.append((job_headers.LINE, exclusive.line))
        if self.exclusive and self.max_per_key > 1:
            headers.append((job_headers.MAX_PER_KEY, b"%d" % self.max_per_key))
        if self.exclusive and self.rate_per_key is not None:
            headers.append((job_headers.RATE_PER_KEY, _rate_value(self.rate_per_key)))
        if self.limit:
            headers += limit_headers(self.limit, call)
        if self.debounce_ms:
            headers.append((job_headers.DEBOUNCE, b"%dms" % self.debounce_ms))
        if self.debounce_ms and self.max_debounce_ms is not None:
            headers.append((job_headers.MAX_DEBOUNCE, b"%dms" % self.max_debounce_ms))
        if stored is not None and stored.remote:
            headers += self.headers_for_turned_off(NO_CONDITIONS)
        return headers

    def headers_for_turned_off(self, declared: ConditionOptions) -> _Headers:
        """The header for the options that are off here but not in `declared`, so that no worker adds them."""
        already_off = declared._turned_off()
        options = [option for option in self._turned_off() if option not in already_off]
        return [(job_headers.WITHOUT, ",".join(options).encode())] if options else []

    def _turned_off(self) -> list[str]:
        """The names of the options that were given a value which turns them off."""
        is_off = {
            "unique": self.unique is False,
            "exclusive": self.exclusive is False,
            "limit": self.limit is False,
            "debounce": self.debounce_ms == 0,
        }
        return [option for option in is_off if is_off[option]]

    def undecided_headers(self, call: TaskCall) -> list[str]:
        """The headers of a unique call, if nobody has said which of them keep it apart from equal calls."""
        is_decided = self.unique_headers is not None or callable(self.unique)  # a function sees the headers itself
        return own_names(call.headers) if self.unique and not is_decided else []

    def _with_headers(self, key: Key, call: TaskCall) -> Key:
        """Add the headers that count to the unique key of a call. Raises: ValueError, if nobody has said which do."""
        if undecided := self.undecided_headers(call):
            raise RefusedValueError(
                f"task {call.task} merges equal calls, but does not say whether the headers {', '.join(undecided)} keep"
                " calls apart; in the task's option unique_headers, list the headers that separate customers, if any,"
                " and leave out request ids and tracing"
            )

        counted = counted_values(self.unique_headers or (), call.headers)
        if not counted:
            return key
        return Key(*[key_of([part.decode(), counted]).own for part in key])


NO_CONDITIONS = ConditionOptions()


def _uuids_of(after: Parent | Iterable[Parent]) -> bytes:
    is_one = isinstance(after, str | bytes) or not isinstance(after, Iterable)
    parents: Any = [after] if is_one else after
    uuids = [uuid_of(parent, "after takes enqueued jobs or their uuids") for parent in parents]
    if len(uuids) > JOB_PARENTS_MAX:
        remedy = "let a job for each part of them run first, and this one after those"
        raise ValueError(f"a job can run after at most {JOB_PARENTS_MAX} others, not {len(uuids)}; {remedy}")
    return ",".join(uuids).encode()


def _expiry_of(expires: Duration | datetime) -> bytes:
    if isinstance(expires, datetime):
        return b"%d" % milliseconds(expires)
    return b"%dms" % duration_ms(expires, "expires", 1, JOB_DELAY_MAX_MS)


def _checked_limit(given: LimitRule) -> LimitRule:
    if given is not False and not isinstance(given, Limit):
        raise TypeError(f"limit must be a logmq.Limit or False, not {type(given).__name__}")
    return given


def limit_headers(limit: Limit, call: TaskCall) -> _Headers:
    """The headers for a call's limit. Equal keys count as one, however they are spelled.

    Raises: TypeError, and whatever the function for the key raises.
    """
    headers: _Headers = [(job_headers.LIMIT, limit.name.encode())]
    if (key := _key_of(limit.key, call, None)) is not None:
        headers.append((job_headers.LIMIT_KEY, key.line))
    if limit.max_in_progress is not None:
        headers.append((job_headers.LIMIT_PLACES, b"%d" % limit.max_in_progress))
    if limit.rate is not None:
        headers.append((job_headers.LIMIT_RATE, _rate_value(limit.rate)))
    return headers


def _rate_value(rate: float) -> bytes:
    return (b"%r" % float(rate)).removesuffix(b".0")


def _check_debounced(options: ConditionOptions, debounce_ms: int) -> None:
    """Check that the other options go together with `debounce`. Raises: ValueError."""
    if options.unique is False:
        raise ValueError("debounce merges equal calls, so it cannot have unique=False; debounce=0 turns it off")
    if options.unique is not True:
        raise ValueError(
            "debounce cannot have a key in unique, since the job would run with the first call's arguments and drop"
            " the later ones; pass only an id to the task, and load the current data there"
        )
    if options.max_per_key > 1:
        raise ValueError(f"a debounced task {_NO_SHORT_LIMIT}")
    if options.max_debounce_ms is not None and options.max_debounce_ms < debounce_ms:
        limit = f"debounce ({debounce_ms / 1000:g} seconds)"
        raise ValueError(f"max_debounce must be at least {limit}, not {options.max_debounce_ms / 1000:g}")


def _checked_rule(rule: KeyRule, name: str) -> KeyRule:
    if not (isinstance(rule, bool | str) or callable(rule)):
        raise TypeError(f"{name} must be True, False, a string, or a function of the call, not {type(rule).__name__}")
    if rule == "":
        raise ValueError(f"{name} must not be an empty string")
    return rule


def _computed_key(function: Callable[[TaskCall], object], call: TaskCall, *, is_remote: bool) -> object:
    """Call the function for a key. Raises: TypeError, and whatever that function raises."""
    try:
        return function(call)
    except KeyError as error:
        if not is_remote:
            raise
        raise TypeError(
            f"cannot make a key for task {call.task}: the key's function has not found {error}, and the arguments of a"
            " remote task are known only as 'args' and 'kwargs'; give the key as a string, or leave the option to the"
            " task's decorator"
        ) from error


def _key_of(rule: KeyRule | None, call: TaskCall, stored: Call | None) -> Key | None:
    if rule is None or rule is False:
        return None
    signature = cast(TaskSignature, call._task.signature)  # only tasks have conditions
    if rule is not True:
        key = rule if isinstance(rule, str) else _computed_key(rule, call, is_remote=signature.is_remote)
    elif stored is None or signature.is_remote:  # only its worker knows the types of a remote task
        key = call.arguments
    else:
        try:
            key = signature.key_input(call._args, call._kwargs, stored)
        except RecursionError:
            raise RefusedTypeError(
                f"cannot make a key for task {call.task}: an argument is nested too deeply"
            ) from None
    try:
        return key_of(key)
    except (TypeError, RecursionError) as error:
        remedy = "give unique=, exclusive= or key= a function that returns strings, numbers, or a tuple of them"
        raise RefusedTypeError(f"cannot make a key for task {call.task}: {error}; {remedy}") from None
