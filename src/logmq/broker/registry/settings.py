"""The configs and modes of subjects. A subject without its own follows the registry's."""

from typing import Any

import msgspec
from msgspec import Struct

from logmq.broker.registry.contents import json_text, object_of
from logmq.broker.registry.lookups import latest
from logmq.broker.registry.table import GLOBAL, RegistryTable, Setting, SettingKind
from logmq.errors import RegistryError, shown
from logmq.limits import KIB, REGISTRY_METADATA_SIZE_MAX
from logmq.schemas import LEVELS, Level
from logmq.wire.http.registry import ErrorCode, Metadata, RuleSet

LEVEL = "compatibilityLevel"
READWRITE, READONLY, IMPORT = "READWRITE", "READONLY", "IMPORT"
_OVERRIDE = "READONLY_OVERRIDE"
"""As the registry's mode, it makes all subjects read-only, whatever their own modes are."""
_MODES = (READWRITE, READONLY, _OVERRIDE, IMPORT)
_DEFAULTS: dict[SettingKind, str] = {"config": json_text({LEVEL: "BACKWARD"}), "mode": READWRITE}


class SubjectConfig(Struct, frozen=True, rename="camel"):
    """The fields of a config that have an effect. Others are only kept."""

    compatibility_level: Level = "BACKWARD"
    normalize: bool = False
    validate_fields: Any = False
    """It counts only if it is true: stored configs may have any value here."""
    compatibility_group: str | None = None
    """A property of the metadata: only versions with the same value of it have to be compatible."""
    default_metadata: dict[str, Any] | None = None
    override_metadata: dict[str, Any] | None = None
    default_rule_set: dict[str, Any] | None = None
    override_rule_set: dict[str, Any] | None = None


class _Inherited(Struct, rename="camel"):
    """The fields of a config that become part of schemas, as clients parse them."""

    default_metadata: Metadata | None = None
    override_metadata: Metadata | None = None
    default_rule_set: RuleSet | None = None
    override_rule_set: RuleSet | None = None


def own(table: RegistryTable, kind: SettingKind, subject: str) -> str | None:
    """The config or mode of exactly this subject. The registry always has one."""
    if subject == GLOBAL:
        return in_effect(table, kind, GLOBAL)
    return table.setting(kind, subject)


def alias_target(table: RegistryTable, subject: str) -> str:
    """The subject for which this one is an alias, or an empty string. An alias never hides stored versions."""
    if subject == GLOBAL or subject in table.subjects:
        return ""
    target = object_of(table.setting("config", subject)).get("alias")
    return target if isinstance(target, str) else ""


def in_effect(table: RegistryTable, kind: SettingKind, subject: str) -> str:
    """The config or mode that applies to a subject."""
    layers = list(filter(None, (_DEFAULTS[kind], table.setting(kind, GLOBAL), table.setting(kind, subject))))
    if kind == "mode":
        return _OVERRIDE if table.setting(kind, GLOBAL) == _OVERRIDE else layers[-1]
    return json_text({name: value for layer in layers for name, value in object_of(layer).items()})


def config_of(table: RegistryTable, subject: str) -> SubjectConfig:
    """The config that applies to a subject."""
    return msgspec.json.decode(in_effect(table, "config", subject), type=SubjectConfig)


def check_writable(table: RegistryTable, subject: str) -> None:
    """Raise RegistryError if the mode that applies to a subject is read-only."""
    if in_effect(table, "mode", subject) in {READONLY, _OVERRIDE}:
        raise RegistryError(ErrorCode.OPERATION_NOT_PERMITTED, f"{named(subject)} is in read-only mode")


def named(subject: str) -> str:
    """A subject or the registry, at the start of a message."""
    return "The registry" if subject == GLOBAL else f"Subject '{subject}'"


def changed_config(table: RegistryTable, subject: str, changes: str, owner: str) -> Setting:
    """The row that changes some fields of a config; null removes a field. Raises: RegistryError."""
    fields = object_of(table.setting("config", subject)) | object_of(changes)
    fields = {name: value for name, value in fields.items() if value is not None}
    if LEVEL in fields:
        fields[LEVEL] = _one_of(LEVELS, fields[LEVEL], ErrorCode.INVALID_COMPATIBILITY_LEVEL, "compatibility level")
    try:
        msgspec.convert(fields, SubjectConfig)
        msgspec.convert(fields, _Inherited)
    except msgspec.ValidationError as error:
        raise RegistryError(ErrorCode.INVALID_COMPATIBILITY_LEVEL, f"Invalid config: {error}") from None
    if len(text := json_text(fields)) > REGISTRY_METADATA_SIZE_MAX:
        raise RegistryError(ErrorCode.SCHEMA_TOO_LARGE, f"A config may have {REGISTRY_METADATA_SIZE_MAX // KIB} KiB")
    check_writable(table, subject)
    return Setting("config", subject, text, owner)


def changed_mode(table: RegistryTable, subject: str, mode: str, owner: str, *, force: bool) -> Setting:
    """The row that sets a mode. Raises: RegistryError."""
    mode = _one_of(_MODES, mode, ErrorCode.INVALID_MODE, "mode")
    begins_import = mode == IMPORT and in_effect(table, "mode", subject) != IMPORT
    names = table.subjects if subject == GLOBAL else [subject]
    if begins_import and not force and any(latest(table, name) for name in names):
        message = f"{named(subject)} already has schemas; add force=true to import more"
        raise RegistryError(ErrorCode.OPERATION_NOT_PERMITTED, message)
    return Setting("mode", subject, mode, owner)


def _one_of(choices: tuple[str, ...], given: object, code: ErrorCode, what: str) -> str:
    if not isinstance(given, str) or given.upper() not in choices:
        raise RegistryError(code, f"Invalid {what} {shown(str(given))}; use one of {', '.join(choices)}")
    return given.upper()
