"""Converts the arguments and the return value of a function to JSON and back, by their annotations."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, lru_cache, partial
from typing import Any, NamedTuple, NoReturn, Protocol

from msgspec import MsgspecError, Raw

from logmq.api.codec.annotated.annotations import resolved
from logmq.api.codec.annotated.changes import Change
from logmq.api.codec.annotated.refusals import (
    advice_on_rows,
    fault_in_type,
    path_of_fault,
    reason,
    reason_without_secrets,
)
from logmq.api.codec.annotated.schemas import is_from_pydantic, validation_error_in
from logmq.api.codec.annotated.secrets import has_secrets
from logmq.api.codec.annotated.values import ValueType
from logmq.api.codec.json_values import UNRESOLVED
from logmq.api.codec.plans import SCALARS
from logmq.api.refusals import RefusedTypeError
from logmq.api.task_queue.celery_habits import advice_on_options
from logmq.api.task_queue.keys import argument_input
from logmq.api.task_queue.keywords import unpacked_keywords
from logmq.api.task_queue.messages import Call
from logmq.diagnostics.log_relay import logger
from logmq.limits import JOB_RESULT_PROBLEM_LENGTH_MAX
from logmq.values.signatures import signature_of
from logmq.wire.masking import JsonPath, announcement

_log = logger("logmq.jobs")

_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_NAMED = (inspect.Parameter.KEYWORD_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
_FAULTS_OF_VALUES = (TypeError, ValueError, OverflowError, RecursionError, MsgspecError)
"""Any other error of a serializer or a validator, such as a lost connection, may be gone in a job's next attempt."""
_RETURN = "return"
_SHAPES_MAX = 32
"""For each task, so many ways of passing its arguments are checked only once."""


class SignatureOptions(Protocol):
    """The fields of `TaskOptions` that matter here."""

    @property
    def name(self) -> str:
        """The task's name, for errors."""

    @property
    def strict(self) -> bool | None:
        """The task's option; None if it is not given."""

    @property
    def dropped_fields(self) -> frozenset[str]:
        """The fields that the arguments of a job may have, although their classes lack them."""

    @property
    def is_remote(self) -> bool:
        """Whether only the task's name is known here."""

    @property
    def keeps_result(self) -> bool:
        """Whether the return value is stored."""

    @property
    def provided(self) -> frozenset[str]:
        """The parameters whose values come from middleware."""


class EncodedResult(NamedTuple):
    """The JSON of a return value."""

    json: Raw
    problem: str | None = None
    """What JSON has changed about the value, if the task does not accept such changes."""


class TaskSignature:
    """The parameters and the return type of a task. Whatever has no annotation is plain JSON. Thread-safe."""

    def __init__(self, function: Callable[..., object], options: SignatureOptions) -> None:
        """Resolve the annotations of a function, and prepare the conversion of each parameter.

        Raises: TypeError: an annotation cannot be resolved, or its type cannot be stored as JSON.
        """
        self._function = function
        self._name = options.name
        self._strict = options.strict
        self._refuses_changes = options.strict is not False and not options.is_remote  # only its worker knows the types
        self._dropped_fields = options.dropped_fields
        self.is_remote = options.is_remote
        self.provided = options.provided
        whole = signature_of(function)
        parameters = [one for one in whole.parameters.values() if one.name not in options.provided]
        self._signature = whole.replace(parameters=parameters)
        self._parameters_for = lru_cache(_SHAPES_MAX)(self._match)
        self._reported: set[str] = set()
        """The parameters that have been warned of."""

        self._other_named = next((one.name for one in parameters if one.kind is one.VAR_KEYWORD), "")
        kinds = {one.name: self._resolved(one.name) for one in parameters}
        self._named = {one.name: one.name for one in parameters if one.kind in _NAMED}
        """The parameter that takes each keyword. A key of `**options: Unpack[Options]` counts as a parameter."""
        self._keywords = unpacked_keywords(kinds.get(self._other_named), self.provided | self._named.keys())
        if self._keywords is not None:
            del kinds[self._other_named]
            for keyword, kind in self._keywords.kinds.items():
                self._named[keyword] = f"{self._other_named}[{keyword!r}]"
                kinds[self._named[keyword]] = kind

        self._types = {parameter: self._type_of(parameter, kind) for parameter, kind in kinds.items()}
        self._takes_iterables = any(one.takes_iterable for one in self._types.values())
        self._positional = [one.name for one in parameters if one.kind in _POSITIONAL]
        self._other_positional = next((one.name for one in parameters if one.kind is one.VAR_POSITIONAL), "")
        if options.keeps_result:
            _ = self._return_type

    @cached_property
    def _may_have_secrets(self) -> bool:
        """Whether the type of any parameter allows a secret, so that calls have to be searched for secrets."""
        return any(one.may_have_secrets for one in self._types.values())

    @cached_property
    def secret_parameters(self) -> frozenset[str]:
        """What a worker announces about the parameters whose types declare a secret, as in wire/masking.py."""
        places = [(str(index), parameter) for index, parameter in enumerate(self._positional)]
        places += [*self._named.items(), ("*", self._other_positional), ("**", self._other_named)]
        secret = {parameter for parameter, kind in self._types.items() if kind.declares_secrets}
        plain = self._types.keys() - secret
        return announcement(
            secret=[place for place, parameter in places if parameter in secret],
            plain=[place for place, parameter in places if parameter in plain],
        )

    @cached_property
    def _return_type(self) -> ValueType:
        """The converter for the return value. Raises: TypeError.

        It is made on first use, since a task that keeps no results needs it only for results of an earlier version.
        """
        return self._type_of(_RETURN, self._resolved(_RETURN))

    def _resolved(self, parameter: str) -> Any:
        """The annotation of a parameter or of the return value. Raises: TypeError."""
        try:
            return resolved(self._function, parameter)
        except UNRESOLVED as error:
            raise self._unresolved(parameter, error) from None

    def _unresolved(self, parameter: str, error: Exception) -> TypeError:
        """The error for an annotation that names something that does not exist, also within a class or an alias."""
        return TypeError(f"the types of {self._describe(parameter)} must exist at run time: {error}")

    def _type_of(self, parameter: str, kind: Any) -> ValueType:
        """Make the converter for a parameter or for the return value. Raises: TypeError."""
        if kind is object and parameter != _RETURN:
            kind = Any
        try:
            return ValueType(kind, stores_secrets=parameter != _RETURN)
        except UNRESOLVED as error:
            raise self._unresolved(parameter, error) from None
        except RecursionError:
            raise TypeError(f"{self._describe(parameter)} has a recursive alias, which needs pydantic") from None
        except TypeError:
            path, fault = fault_in_type(kind)
            other_remedy = ", or pass keep_result=False" if parameter == _RETURN else ""
            raise TypeError(f"{self._describe(parameter, path)} {fault}{other_remedy}") from None

    def _describe(self, parameter: str, path: str = "") -> str:
        """Name an argument or the return value of the task for an error message, with a `path` within that value."""
        what = "the return value" if parameter == _RETURN else f"the argument {parameter}"
        return f"{what}{path} of task {self._name}"

    def call_of(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Call:
        """Check and encode the arguments of a call. Raises: TypeError."""
        if self._takes_iterables:  # encoding would use up a generator before it is searched for secrets
            args, kwargs = self._convert(self._listed, args, kwargs)
        call = Call(self._name, *self._convert(self._encode, args, kwargs))
        if self.is_remote:
            call.remote = True
        else:
            call.names = self._positional[: len(args)]
        if not SCALARS.issuperset(map(type, [*args, *kwargs.values()] if kwargs else args)):
            call.strict = True
        if self._may_have_secrets:
            call.secrets = self._secrets_of(args, kwargs, call) or None
        return call

    def _listed(self, parameter: str, value: object) -> object:
        """Read the items of an argument whose annotation is `Iterable`, and return any other argument as it is.

        Raises: TypeError, if iterating fails.
        """
        try:
            return self._types[parameter].listed(value)
        except Exception as error:  # the user's generator may raise anything
            self._refuse(parameter, value, error)

    def _secrets_of(self, args: Sequence[object], kwargs: Mapping[str, object], call: Call) -> list[JsonPath]:
        """The path of each secret in the JSON of a call, by which the tools mask it."""
        positional, named = self._convert(self._secret_paths, *_with_json(args, kwargs, call))
        found = [("args", index, *path) for index, paths in enumerate(positional) for path in paths]
        return [*found, *[("kwargs", name, *path) for name, paths in named.items() for path in paths]]

    def _secret_paths(self, parameter: str, argument: tuple[object, Raw]) -> list[JsonPath]:
        """The paths of the secrets within one argument, which is given as its value and its JSON."""
        sent, raw = argument
        return self._types[parameter].secret_paths(sent, bytes(raw))

    def arguments_of(self, call: Call, is_old: Callable[[], bool] = lambda: False) -> tuple[list[Any], dict[str, Any]]:
        """Check and decode the arguments of a call. Raises: TypeError.

        `is_old` tells whether release 0.14 may have stored the call. It is asked only about an unknown field.
        """
        return self._convert(partial(self._decode_argument, call, is_old), call.args, call.kwargs)

    def takes_shape_of(self, call: Call) -> bool:
        """Whether the number and the names of a call's arguments fit, whatever their values."""
        try:
            self._parameters_for(len(call.args), *call.kwargs)
        except TypeError:
            return False
        return True

    def by_name(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
        """The arguments of a valid call by the names of their parameters, including defaults."""
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return bound.arguments

    def key_input(self, args: Sequence[object], kwargs: Mapping[str, object], call: Call) -> dict[str, Any]:
        """The arguments of a call by name, in the form from which its unique and exclusive keys are made.

        Two calls have the same keys if the task gets equal arguments. `call` has the JSON of the arguments.
        """
        return self.by_name(*self._convert(self._key_input, *_with_json(args, kwargs, call)))

    def _key_input(self, parameter: str, argument: tuple[object, Raw]) -> object:
        """One argument, given as its value and its JSON, in the form from which unique and exclusive keys are made."""
        sent, raw = argument
        stored = bytes(raw)
        declared = self._signature.parameters.get(parameter)
        default = inspect.Parameter.empty if declared is None else declared.default
        return argument_input(self._types[parameter].as_received(sent, stored), stored, default)

    def encode_result(self, value: object) -> EncodedResult:
        """Check and encode a return value. If JSON would change the value, the result says so. Raises: TypeError."""
        kind = self._return_type
        try:
            stored, change = kind.encode(value)
        except Exception as error:  # the user's serializers and validators may raise anything
            self._refuse(_RETURN, value, error)
        if change is None or not self._refuses_changes:
            return EncodedResult(Raw(stored))

        problem = self._problem_of(_RETURN, change)[:JOB_RESULT_PROBLEM_LENGTH_MAX]
        self._warn_once(_RETURN, f"its jobs are done, but their result() raises: {problem}")
        return EncodedResult(Raw(stored), problem)

    def decode_result(self, result: EncodedResult) -> Any:
        """Check and decode a return value. Raises: TypeError."""
        if result.problem is not None:
            raise TypeError(result.problem)
        return self._decode(_RETURN, bytes(result.json))

    def _convert[T](
        self, convert: Callable[[str, Any], T], args: Sequence[object], kwargs: Mapping[str, object]
    ) -> tuple[list[T], dict[str, T]]:
        """Apply `convert` to each argument of a call, together with the name of the parameter that takes it."""
        names = self._parameters_for(len(args), *kwargs)
        positional = list(map(convert, names, args))  # noqa: B912 - the keyword would slow each call down
        if not kwargs:  # which saves `enqueue_many` some time
            return positional, {}
        named = {name: convert(self._named.get(name, self._other_named), value) for name, value in kwargs.items()}
        return positional, named

    def _match(self, positional_count: int, *keywords: str) -> list[str]:
        """Check the shape of a call, and return the parameter of each positional argument. Raises: TypeError."""
        for name in self.provided.intersection(keywords):
            raise RefusedTypeError(
                f"the argument {name} of task {self._name} is provided by middleware, so leave it out"
            )
        try:
            bound = self._signature.bind(*range(positional_count), **dict.fromkeys(keywords))
            if self._keywords is not None:
                self._keywords.check(bound.arguments.get(self._other_named, {}))
        except TypeError as error:
            known = self._signature.parameters.keys() | self._named.keys()
            advice = advice_on_options([name for name in keywords if name not in known])
            raise RefusedTypeError(f"task {self._name} does not take these arguments: {error}{advice}") from None
        return self._positional + [self._other_positional] * (positional_count - len(self._positional))

    def _type(self, parameter: str) -> ValueType:
        """The converter for the type of a parameter, or of the return value."""
        return self._return_type if parameter == _RETURN else self._types[parameter]

    def _encode(self, parameter: str, value: object) -> Raw:
        """The JSON of one argument. Raises: TypeError, also if the argument would change."""
        kind = self._type(parameter)
        try:
            stored, change = kind.encode(value)
        except Exception as error:  # the user's serializers and validators may raise anything
            # pydantic replaces any error of a serializer by a `ValueError` of its own.
            is_from_serializer = is_from_pydantic(error) and validation_error_in(error) is None
            is_incurable = isinstance(error, _FAULTS_OF_VALUES) and not is_from_serializer
            self._refuse(parameter, value, error, RefusedTypeError if is_incurable else TypeError)
        if change is not None and self._refuses_changes:
            raise RefusedTypeError(self._problem_of(parameter, change))
        return Raw(stored)

    def _problem_of(self, parameter: str, change: Change) -> str:
        """Say what JSON changes about an argument or the return value, and what to do about that."""
        what = f"{self._describe(parameter, change.path)} {change.what} when it is stored as JSON"
        return f"{what}; {change.remedy}. To accept such changes, give the task strict=False"

    def _warn_once(self, parameter: str, message: str) -> None:
        if parameter not in self._reported:
            self._reported.add(parameter)
            _log.warning("task %s: %s", self._name, message)

    def _refuse(self, parameter: str, value: object, error: Exception, kind: type[TypeError] = TypeError) -> NoReturn:
        """Raise the TypeError for a value that cannot be stored as JSON, without revealing any secret in it."""
        problem = f"cannot store {self._describe(parameter, path_of_fault(error, value))}"
        if validation_error_in(error) and (self._type(parameter).declares_secrets or has_secrets(value)):
            raise kind(f"{problem}: {reason_without_secrets(error)}") from None
        raise kind(f"{problem}: {reason(error)}{advice_on_rows(value)}") from error

    def _decode(self, parameter: str, stored: bytes, *, hides_secrets: bool = False) -> Any:
        """Convert JSON to the type of a parameter, or of the return value. Raises: TypeError."""
        kind = self._type(parameter)
        try:
            return kind.decode(stored)
        except Exception as error:  # the user's validators may raise anything
            why = reason_without_secrets(error) if hides_secrets or kind.declares_secrets else reason(error)
            problem = f"what was stored does not fit {kind.name}: {why}"
            raise TypeError(f"{self._describe(parameter)} has the wrong type: {problem}") from None

    def _decode_argument(self, call: Call, is_old: Callable[[], bool], parameter: str, raw: Raw) -> Any:
        """Decode one argument of a call. Raises: TypeError, also if a strict task would lose one of its fields."""
        stored = bytes(raw)
        value = self._decode(parameter, stored, hides_secrets=bool(call.secrets))
        if self._strict is False:
            return value
        if (path := self._types[parameter].dropped_field(stored, value, self._dropped_fields)) is None:
            return value

        problem = f"{self._describe(parameter)} has the field {path.lstrip('.')}, which this worker's code lacks"
        remedy = f"if you have removed that field, give the task dropped_fields=[{path.rpartition('.')[2]!r}]"
        if self._strict or call.strict or not is_old():
            raise TypeError(f"{problem}; {remedy}")
        # The application may have removed the field long ago, when that needed no declaration.
        self._warn_once(parameter, f"a job from before the upgrade of LogMQ runs although {problem}")
        return value


def _with_json(
    args: Sequence[object], kwargs: Mapping[str, object], call: Call
) -> tuple[list[tuple[object, Raw]], dict[str, tuple[object, Raw]]]:
    """Each argument together with its JSON."""
    named = {name: (value, call.kwargs[name]) for name, value in kwargs.items()}
    return list(zip(args, call.args, strict=True)), named
