"""Generate docs/reference/openapi.json: `python -m dev.generate.openapi`. A test checks that the file is current.

Paths and requests come from `web.routes`, and response schemas from the types in `web.models` and `common.insights`.
"""

from __future__ import annotations

import json
import types
import typing
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec

from matriarch.web import models
from matriarch.web.requests import Field
from matriarch.web.routes import BACKUPS, ROUTES, Route

PATH = Path(__file__).parents[2] / "docs/reference/openapi.json"
Schema = dict[str, Any]

_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean", dict: "object", type(None): "null"}
_ERRORS = {
    400: "The request is invalid or ambiguous, or does not apply to this engine.",
    401: "The token is missing, or was rejected.",
    403: "The caller lacks the required permission.",
    404: "The cluster or the named object does not exist.",
    409: "The target exists, another operation is running, or the instance is in the wrong state.",
    429: "Too many requests. Wait for the seconds in the Retry-After header.",
    502: "The Kubernetes API server, the monitor, the database or the store is unavailable.",
    504: "The request timed out.",
}
_POST_ERRORS = {
    413: "The body is too large.",
    415: "`matriarch serve` accepts only `application/json`.",
    422: "Kubernetes rejected the resource, or another request used the Idempotency-Key.",
}
_IDEMPOTENCY_KEY = Field("A retry with the same key creates nothing new.")
_PREFER = Field(
    "`wait=SECONDS` ends the body when the operation ends, or after that time. `respond-async` ends it at once, "
    "which is the default except for a restore by `matriarch serve`."
)


def schema_of(kind: Any) -> Schema:
    """Return the JSON schema of a type. Nested models are inlined, and all their fields are required."""
    origin = typing.get_origin(kind)
    arguments = typing.get_args(kind)
    if kind is models.Time:
        return {"type": "string", "format": "date-time"}
    if origin is Annotated:
        return {**schema_of(arguments[0]), "description": arguments[1]}
    if origin is Literal:
        return {"type": "string", "enum": list(arguments)}
    if origin in (typing.Union, types.UnionType):
        members = [schema_of(argument) for argument in arguments]
        return {**members[0], "type": [member["type"] for member in members]}
    if origin in (list, tuple):
        return {"type": "array", "items": schema_of(arguments[0])}
    if origin is dict:
        return {"type": "object", "additionalProperties": schema_of(arguments[1])}
    if typing.is_typeddict(kind):
        hints = typing.get_type_hints(kind, include_extras=True)
        return _object({name: schema_of(hint) for name, hint in hints.items()})
    if issubclass(kind, msgspec.Struct):
        return _object({field.encode_name: schema_of(field.type) for field in msgspec.structs.fields(kind)})
    return {"type": _TYPES[kind]}


def _object(properties: Mapping[str, Schema], required: list[str] | None = None) -> Schema:
    return {
        "type": "object",
        "properties": dict(properties),
        "required": list(properties) if required is None else required,
        "additionalProperties": False,
    }


def _field(field: Field) -> Schema:
    schema: Schema = {"type": _TYPES[field.form]}
    if field.words:
        schema["enum"] = list(field.words)
    if field.maximum is not None:
        schema |= {"minimum": 1, "maximum": field.maximum}
    if field.default is not None:
        schema["default"] = field.default
    return schema


def _body(action: str, fields: Mapping[str, Field]) -> Schema:
    fixed = {"action": {"type": "string", "const": action}} if action else {}
    properties = {name: {**_field(field), "description": field.about} for name, field in fields.items()}
    return _object(fixed | properties, [*fixed, *(name for name, field in fields.items() if field.needed)])


def _parameters(fields: Mapping[str, Field], location: str) -> list[Schema]:
    required = {"required": True} if location == "path" else {}
    return [
        {"name": name, "in": location, "description": field.about, "schema": _field(field), **required}
        for name, field in fields.items()
    ]


def _json(schemas: list[Schema]) -> Schema:
    return {"application/json": {"schema": schemas[0] if len(schemas) == 1 else {"oneOf": schemas}}}


def _response(description: str, *kinds: type) -> Schema:
    references = [{"$ref": f"#/components/schemas/{kind.__name__}"} for kind in kinds]
    return {"description": description, "content": _json(references)}


def _operation(route: Route) -> Schema:
    parameters = _parameters(route.path_parameters, "path") + _parameters(route.query, "query")
    if (route.method, route.path) == ("POST", BACKUPS):
        parameters += _parameters({"Idempotency-Key": _IDEMPOTENCY_KEY, "Prefer": _PREFER}, "header")
    operation: Schema = {"operationId": route.handler, "summary": route.summary, "parameters": parameters}
    if route.bodies:
        bodies = [_body(action, fields) for action, fields in route.bodies.items()]
        operation["requestBody"] = {"required": True, "content": _json(bodies)}
    responses = {status: _response(*response) for status, response in route.responses.items()}
    for status in _ERRORS | (_POST_ERRORS if route.bodies else {}):
        responses[status] = {"$ref": f"#/components/responses/{status}"}
    return operation | {"responses": {str(status): responses[status] for status in sorted(responses)}}


def document() -> Schema:
    """Return the OpenAPI document."""
    paths: dict[str, Schema] = {}
    for route in ROUTES:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route)
    kinds = [kind for route in ROUTES for response in route.responses.values() for kind in response[1:]]
    errors = sorted((_ERRORS | _POST_ERRORS).items())
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Matriarch",
            "version": "v1alpha1",
            "description": "Monitor, back up, restore and switch over database clusters. Kubernetes authenticates,"
            " authorizes and audits every request. `matriarch serve` takes the token of --token-file, and needs none"
            " for health, backups, restores, migrations and replication, unless it has --listen or --public-url. See"
            " docs/diagnose/dashboard.md.",
        },
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "responses": {str(status): _response(description, models.Problem) for status, description in errors},
            "schemas": {kind.__name__: schema_of(kind) for kind in (*kinds, models.Problem)},
        },
    }


def text() -> str:
    """Return the document as JSON text."""
    return json.dumps(document(), indent=2, ensure_ascii=False) + "\n"


if __name__ == "__main__":
    PATH.write_text(text(), encoding="utf-8")
