"""The table of the registry's calls, with their handlers and the rights that they need."""

from collections.abc import Sequence
from dataclasses import replace

from logmq.protocols.http.calls.api_route import ApiRoute, Endpoint
from logmq.protocols.http.registry import schemas, settings, subjects
from logmq.protocols.http.registry.admission import checked
from logmq.protocols.rights import Rights, needs
from logmq.wire.http.call import Call

_SUBJECT = "/subjects/{subject}"
_VERSION = f"{_SUBJECT}/versions/{{version}}"
_READ = needs("read subject")
_READ_ANY = needs(remark="read subject, for any subject that has the schema")
_SUBMIT = needs("read subject", remark="also for its references")
_DELETE = needs("delete subject")


def _route(call: str, endpoint: Endpoint, rights: Rights, action: str | None = None, *, own: bool = False) -> ApiRoute:
    """A call whose endpoint is behind the shared checks. With `own`, the handler writes to the audit log itself."""
    method, path = call.split()
    route = ApiRoute(Call(method, path), endpoint, "", "Schemas", rights=rights, action=action, audited_by_handler=own)
    return replace(route, endpoint=checked(route))


ROUTES: Sequence[ApiRoute] = (
    _route("GET /schemas/ids/{id}", schemas.show_schema, _READ_ANY),
    _route("GET /schemas/guids/{guid}", schemas.show_schema, _READ_ANY),
    _route("GET /schemas/ids/{id}/schema", schemas.show_schema_text, _READ_ANY),
    _route("GET /schemas/ids/{id}/subjects", schemas.list_subjects_of_schema, _READ_ANY),
    _route("GET /schemas/ids/{id}/versions", schemas.list_versions_of_schema, _READ_ANY),
    _route("GET /schemas/guids/{guid}/ids", schemas.list_ids_of_guid, _READ_ANY),
    _route("GET /schemas", schemas.list_schemas, needs(remark="lists only subjects with read")),
    _route("GET /schemas/types", schemas.list_types, needs()),
    _route("POST /schemas/skip-ids", schemas.skip_ids, needs("alter_configs cluster"), "schema.skip_ids"),
    _route("GET /subjects", subjects.list_subjects, needs(remark="lists only subjects with describe")),
    _route(f"POST {_SUBJECT}", subjects.look_up, _SUBMIT),
    _route(f"DELETE {_SUBJECT}", subjects.delete, _DELETE, "schema.delete", own=True),
    _route(f"GET {_SUBJECT}/metadata", subjects.show_latest_with_metadata, _READ),
    _route(f"GET {_SUBJECT}/versions", subjects.list_versions, needs("describe subject")),
    _route(f"POST {_SUBJECT}/versions", subjects.register,
        needs("write subject", remark="read subject for its references, alter_configs subject for force,"
        " alter_configs cluster to choose the id"), "schema.register", own=True),
    _route(f"GET {_VERSION}", subjects.show_version, _READ),
    _route(f"DELETE {_VERSION}", subjects.delete, _DELETE, "schema.delete", own=True),
    _route(f"GET {_VERSION}/schema", subjects.show_version_text, _READ),
    _route(f"GET {_VERSION}/referencedby", subjects.list_referrers, needs("describe subject")),
    _route(f"POST /compatibility{_SUBJECT}/versions", subjects.check_compatibility, _SUBMIT),
    _route(f"POST /compatibility{_VERSION}", subjects.check_compatibility, _SUBMIT),
    _route("GET /config", settings.show_config, needs()),
    _route("PUT /config", settings.change_config, needs("alter_configs cluster"), "schema.config"),
    _route("DELETE /config", settings.remove_config, needs("alter_configs cluster"), "schema.config"),
    _route("GET /config/{subject}", settings.show_config, needs("describe subject")),
    _route("PUT /config/{subject}", settings.change_config, needs("alter_configs subject"), "schema.config"),
    _route("DELETE /config/{subject}", settings.remove_config, needs("alter_configs subject"), "schema.config"),
    _route("GET /mode", settings.show_mode, needs()),
    _route("PUT /mode", settings.change_mode, needs("alter_configs cluster"), "schema.mode"),
    _route("DELETE /mode", settings.remove_mode, needs("alter_configs cluster"), "schema.mode"),
    _route("GET /mode/{subject}", settings.show_mode, needs("describe subject")),
    _route("PUT /mode/{subject}", settings.change_mode, needs("alter_configs subject"), "schema.mode"),
    _route("DELETE /mode/{subject}", settings.remove_mode, needs("alter_configs subject"), "schema.mode"),
    _route("GET /contexts", schemas.list_contexts, needs()),
    _route("GET /associations/resources/{namespace}/{name}", schemas.list_associations, needs()),
    _route("GET /associations/resources/{name}", schemas.list_associations, needs()),
    _route("GET /associations/subjects/{name}", schemas.list_associations, needs()),
    _route("GET /v1/metadata/id", schemas.show_cluster_id, needs()),
    _route("GET /v1/metadata/version", schemas.show_server_version, needs()),
)  # fmt: skip
