"""Loads the settings from flags, environment and file; any mistake there prevents the start."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from logmq.config.container import memory_limit
from logmq.config.kinds import ADDRESS, PASSWORD, TOPICS, is_postgresql
from logmq.config.quantities import check_retention_unit
from logmq.config.settings import SETTINGS, Config, Setting
from logmq.errors import InvalidConfig
from logmq.limits import MEMORY_AMPLE_SIZE, MEMORY_SIZE_MIN

_CONFIG_VARIABLE = "LOGMQ_CONFIG"
_JOB_PREFIX = "LOGMQ_JOB_"
"""Of the variables that `logmq work` sets for its command, which may start a broker itself."""
_OTHER_VARIABLES = frozenset(
    {
        _CONFIG_VARIABLE,
        "LOGMQ_SERVER",
        "LOGMQ_USER",
        "LOGMQ_PASSWORD",
        "LOGMQ_PASSWORD_FILE",
        "LOGMQ_RELEASE",
        "LOGMQ_APPLICATION",
    }
)
"""LogMQ's variables that are not settings of the broker, and must not prevent its start."""

_SERVICE_LINK = (
    r"LOGMQ_(\w+_)?"
    r"(SERVICE_HOST=|SERVICE_PORT(_\w+)?=|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=|PORT=(tcp|udp|sctp)://\S+:\d+$)"
)
"""The variables that Kubernetes sets in every pod for a service named `logmq`."""
_CONFIG_FILE = Path("logmq.toml")
_SCALED_SETTINGS = ("append_queue_size_bytes", "connection_queue_size_bytes", "kafka_receive_queue_size_bytes")


def load_config(flags: Mapping[str, object], environ: Mapping[str, str], file: Path | None = None) -> Config:
    """Load the effective settings.

    `flags` are by setting name, None if not given; they take precedence over `environ`, a file and the defaults.
    The file is `file`, else the one named by LOGMQ_CONFIG, else `logmq.toml` in the working directory.

    Raises:
        InvalidConfig: a source has an unknown setting or an invalid value, or cannot be read.
    """
    if file is None and environ.get(_CONFIG_VARIABLE):
        file = Path(environ[_CONFIG_VARIABLE])
    if file is None and _exists(_CONFIG_FILE):
        file = _CONFIG_FILE
    values: dict[str, Any] = {}
    if file is not None:
        values |= _read_file(file)
    values |= _read_environment(environ)
    values |= _read_flags(flags)
    return _with_defaults(values)


def config_of(settings: Mapping[str, object]) -> Config:
    """Apply these settings to the defaults, ignoring the environment and files. Raises: InvalidConfig."""
    values: dict[str, Any] = {}
    for name, value in settings.items():
        if name not in SETTINGS:
            raise InvalidConfig(f"{name}: no such setting{_suggest(name, SETTINGS)}")
        values[name] = _parse(SETTINGS[name], _text(SETTINGS[name], value), name)
    return _with_defaults(values)


def _with_defaults(values: dict[str, Any]) -> Config:
    if values.get("topics"):
        from logmq.config.declared_topics import parse_declarations  # noqa: PLC0415 - most starts have none

        parse_declarations(values["topics"])  # a mistake must stop the start before anything is created

    if is_postgresql(values.get("cluster")) and values.get("objects") is None:
        values.setdefault("cluster_linger_ms", 0)  # a database does not charge for each request

    if values.get("memory_bytes") is None:
        limit = memory_limit()
        if limit is not None and limit < MEMORY_AMPLE_SIZE:
            values["memory_bytes"] = max(limit, MEMORY_SIZE_MIN)
    budget = Config(memory_bytes=values.get("memory_bytes"))
    for name in _SCALED_SETTINGS:
        values.setdefault(name, budget.scaled(SETTINGS[name].default))
    return Config(**values)


def _exists(file: Path) -> bool:
    try:
        file.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    except OSError as error:  # the working directory may be closed to this user, for example after sudo -u
        reason = f"cannot look for it: {error.strerror}; start in another directory or set {_CONFIG_VARIABLE}"
        raise InvalidConfig(f"configuration file {file}: {reason}") from error
    return True


def _read_flags(flags: Mapping[str, object]) -> dict[str, Any]:
    assert flags.keys() <= SETTINGS.keys(), flags
    try:
        for name, value in flags.items():
            check_retention_unit(name, str(value))
    except ValueError as error:
        raise InvalidConfig(str(error)) from None
    return {
        name: _parse(SETTINGS[name], _text(SETTINGS[name], value), SETTINGS[name].flag)
        for name, value in flags.items()
        if value not in (None, [], ())
    }


def _read_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    # An empty variable counts as unset: container files pass `LOGMQ_PORT=${PORT:-}`.
    by_variable = {setting.variable: setting for setting in SETTINGS.values()}
    values: dict[str, Any] = {}
    for variable, text in environ.items():
        is_other = variable in _OTHER_VARIABLES or variable.startswith(_JOB_PREFIX)
        if not variable.startswith("LOGMQ_") or is_other or not text:
            continue
        if re.match(_SERVICE_LINK, f"{variable}={text}"):
            continue
        setting = by_variable.get(variable)
        if setting is None:
            known = [*by_variable, *_OTHER_VARIABLES]
            raise InvalidConfig(f"environment variable {variable}: no such setting{_suggest(variable, known)}")
        values[setting.name] = _parse(setting, text, f"environment variable {variable}")
    return values


def _read_file(file: Path) -> dict[str, Any]:
    import tomllib  # noqa: PLC0415 - only a start with a file pays for it

    from logmq.values.text import NotText, decode_text  # noqa: PLC0415

    try:
        table = tomllib.loads(decode_text(file.read_bytes()))
    except OSError as error:
        raise InvalidConfig(f"configuration file {file}: {error.strerror or error}") from error
    except NotText as error:
        raise InvalidConfig(f"configuration file {file}: {error}; save it as {error.wanted}") from error
    except tomllib.TOMLDecodeError as error:
        raise InvalidConfig(f"configuration file {file}: not a TOML file: {error}") from error
    values: dict[str, Any] = {}
    for key, value in table.items():
        source = f"configuration file {file}, key {key}"
        if isinstance(value, dict) and key == "topics":
            raise InvalidConfig(f'{source}: begin each topic with [[topics]] and a line such as name = "orders"')
        if isinstance(value, dict):
            raise InvalidConfig(f"{source}: settings belong at the top level, without [{key}]")
        if key not in SETTINGS:
            raise InvalidConfig(f"{source}: no such setting{_suggest(key, SETTINGS)}")
        values[key] = _parse(SETTINGS[key], _text(SETTINGS[key], value), source)
    return values


def _text(setting: Setting[Any], value: object) -> str:
    """Convert the value of a flag or of a key in the file to text, as in an environment variable."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list | tuple) and setting.kind is TOPICS:
        from logmq.config.declared_topics import declaration_of  # noqa: PLC0415

        value = [declaration_of(one) if isinstance(one, Mapping) else one for one in value]
    if isinstance(value, list | tuple) and setting.kind.several:
        return setting.kind.separator.join(map(str, value)) or setting.default_text
    return str(value)


def _parse[T](setting: Setting[T], text: str, source: str) -> T:
    try:
        return setting.kind.parse(text.strip())
    except ValueError:
        may_have_password = setting.kind is ADDRESS and ("@" in text or "password" in text.lower())
        shown = "this value" if may_have_password or setting.kind is PASSWORD else repr(text)
        raise InvalidConfig(f"{source}: {shown} is not allowed; expected {setting.kind.allowed}") from None


def _suggest(name: str, known: Iterable[str]) -> str:
    from difflib import get_close_matches  # noqa: PLC0415 - only an error pays for it

    close = get_close_matches(name, list(known), n=1, cutoff=0.6)
    return f"; did you mean {close[0]}?" if close else "; docs/reference/settings.md lists them"
