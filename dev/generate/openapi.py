"""Generate docs/reference/openapi.json: `python -m dev.generate.openapi`. A test checks that the file is current.

Request schemas come from the request parser. Response schemas are defined here, and tested against real responses.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from matriarch.web import requests, responses
from matriarch.web.api import MAX_LIMIT

PATH = Path(__file__).parents[2] / "docs/reference/openapi.json"
Schema = dict[str, Any]

_TYPES = {str: "string", int: "integer", bool: "boolean", dict: "object"}
_TEXT: Schema = {"type": ["string", "null"]}
_NUMBER: Schema = {"type": ["integer", "null"]}
_TIME: Schema = {"type": ["string", "null"], "format": "date-time"}
_SURE: Schema = {"type": "string"}
_FLAG: Schema = {"type": "boolean"}


def _object(properties: Mapping[str, Schema], *, empty: bool = False) -> Schema:
    """Return an object schema in which every field is required. With `empty`, the object itself can be null."""
    return {
        "type": ["object", "null"] if empty else "object",
        "properties": dict(properties),
        "required": list(properties),
        "additionalProperties": False,
    }


def _list(items: Schema) -> Schema:
    return {"type": "array", "items": items}


def _about(schema: Schema, text: str) -> Schema:
    return {**schema, "description": text}


_PROGRESS = _object({"step": _TEXT, "percent": _NUMBER, "estimatedCompletion": _TIME}, empty=True)
_WATCH = _about(_SURE, "The path and query to poll for the current state.")
_STATE = _about({"type": "string", "examples": ["Pending", "Running", "Complete", "Failed"]}, "The current phase.")

BACKUP = _object({
    "backupId": _about(_TEXT, "The backup's file name, once it is assigned. Pass it to a restore request."),
    "id": _TEXT,
    "name": _about(_SURE, "The name of the Backup resource."),
    "namespace": _SURE,
    "cluster": _SURE,
    "method": {"type": "string", "enum": ["logical", "physical"]},
    "state": _STATE,
    "message": _SURE,
    "created": _TIME,
    "started": _TIME,
    "completed": _TIME,
    "sizeBytes": _about(_NUMBER, "The size before compression."),
    "storedBytes": _NUMBER,
    "encrypted": {"type": ["boolean", "null"]},
    "verified": _about(_FLAG, "Whether a restore or drill has restored this backup. Reported only in lists."),
    "suspect": _about(_FLAG, "Whether pages failed their checksums. A suspect backup is not restored."),
    "store": _TEXT,
    "expires": _about(_TIME, "When retention will delete the backup, if that is scheduled. Reported only in lists."),
    "progress": _PROGRESS,
    "watch": _WATCH,
})  # fmt: skip
RESTORE = _object({
    "backupId": _about(_TEXT, "The backup's file name, once it is resolved."),
    "backup": _about(_TEXT, "The name of the source Backup resource."),
    "name": _about(_SURE, "The name of the Restore resource."),
    "namespace": _SURE,
    "cluster": _about(_SURE, "The target cluster."),
    "inPlace": _about(_FLAG, "Whether the restore replaces the data of an existing cluster."),
    "state": _STATE,
    "message": _SURE,
    "created": _TIME,
    "started": _TIME,
    "completed": _TIME,
    "safetyBackup": _about(_TEXT, "The Backup that holds the replaced data."),
    "steps": _list(_object({"name": _SURE, "state": _SURE, "message": _TEXT})),
    "progress": _PROGRESS,
    "watch": _WATCH,
})  # fmt: skip
BACKUPS = _object({"total": {"type": "integer"}, "backups": _list(BACKUP)})
HEALTH = _object({
    "healthy": _FLAG,
    "message": _SURE,
    "cluster": _SURE,
    "namespace": _SURE,
    "lastSuccess": _object({"at": _TIME, "ageSeconds": {"type": "integer"}, "backupId": _TEXT}, empty=True),
    "lastFailure": _object({"at": _TIME, "ageSeconds": {"type": "integer"}}, empty=True),
    "nextRun": _object({"at": _TIME, "schedule": _SURE}, empty=True),
    "walArchive": _object(
        {"lastStoredAt": _TIME, "lastSegment": _TEXT, "pending": _NUMBER, "message": _TEXT}, empty=True
    ),
    "conditions": _list(_object({"type": _SURE, "status": _SURE, "reason": _SURE, "message": _TEXT})),
})  # fmt: skip
_NAMES = _about(_list(_SURE), "Names. A long list is cut.")
MIGRATIONS = _object({
    "upToDate": _about(_FLAG, "Whether the cluster has Migrations, and all of them are deployed."),
    "cluster": _SURE,
    "namespace": _SURE,
    "migrations": _list(_object({
        "name": _about(_SURE, "The name of the Migration resource."),
        "upToDate": _FLAG,
        "state": _STATE,
        "reason": _TEXT,
        "message": _SURE,
        "checked": _about(_TIME, "When the latest run finished."),
        "backup": _about(_TEXT, "The Backup taken before the deploy."),
        "appliedCount": _NUMBER,
        "pendingCount": _NUMBER,
        "latest": _about(_TEXT, "The newest applied migration."),
        **dict.fromkeys(("pending", "failed", "changed", "missing", "outOfOrder", "invalidIndexes"), _NAMES),
    })),
})  # fmt: skip
PROBLEM = _object(
    {"reason": _about(_SURE, "A machine-readable code."), "message": _about(_SURE, "A human-readable explanation.")}
)
SCHEMAS: Mapping[str, Schema] = {
    "Backup": BACKUP, "Restore": RESTORE, "Backups": BACKUPS, "Health": HEALTH, "Migrations": MIGRATIONS,
    "Problem": PROBLEM,
}  # fmt: skip


def _body(action: str, fields: Mapping[str, requests.Field]) -> Schema:
    properties: dict[str, Schema] = {"action": {"type": "string", "const": action}}
    for name, one in fields.items():
        properties[name] = {"type": _TYPES[one.form], "description": one.about}
        if one.words:
            properties[name]["enum"] = list(one.words)
    needed = ["action", *(name for name, one in fields.items() if one.needed)]
    return {"type": "object", "properties": properties, "required": needed, "additionalProperties": False}


def _parameter(name: str, about: str, *, where: str = "query", **schema: Any) -> Schema:
    found = {"name": name, "in": where, "description": about, "schema": schema or {"type": "string"}}
    return found | ({"required": True} if where == "path" else {})


def _answer(about: str, *names: str) -> Schema:
    found = [{"$ref": f"#/components/schemas/{name}"} for name in names]
    return {
        "description": about,
        "content": {"application/json": {"schema": found[0] if len(found) == 1 else {"oneOf": found}}},
    }


_REFUSED = {
    "401": _answer("The token is missing, or Kubernetes rejected it.", "Problem"),
    "403": _answer("The caller lacks the required Kubernetes permission.", "Problem"),
    "404": _answer("The cluster, backup or restore does not exist.", "Problem"),
    "502": _answer("The Kubernetes API server is unavailable.", "Problem"),
}


def _watched(about: str, name: str, parameters: list[Schema], wrong: Schema) -> Schema:
    return {
        "get": {
            "summary": about,
            "parameters": parameters,
            "responses": {"200": _answer("The current state.", name), **wrong},
        }
    }


def document() -> Schema:
    """Return the OpenAPI document."""
    where = [_parameter(name, one.about) for name, one in requests.WHERE.items()]
    one = [_parameter("name", "The name of the resource.", where="path"), where[1]]
    wrong = {"400": _answer("The request is invalid or ambiguous.", "Problem"), **_REFUSED}
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Matriarch",
            "version": "v1alpha1",
            "description": "Back up and restore database clusters. Kubernetes authenticates, authorizes and audits"
            " every request. See docs/rest-api.md.",
        },
        "security": [{"token": []}],
        "paths": {
            responses.BACKUPS: {
                "post": {
                    "summary": "Start a backup or a restore",
                    "parameters": [
                        *where,
                        _parameter("Idempotency-Key", "A retry with the same key creates nothing new.", where="header"),
                    ],
                    "requestBody": {
                        "required": True,
                        "content": {
                            "application/json": {
                                "schema": {"oneOf": [_body(name, fields) for name, fields in requests.ACTIONS.items()]}
                            }
                        },
                    },
                    "responses": {
                        "202": _answer("Accepted. The Location header gives the path to poll.", "Backup", "Restore"),
                        **wrong,
                        "409": _answer("A resource with that name already exists.", "Problem"),
                        "413": _answer("The body is too large.", "Problem"),
                        "422": _answer(
                            "Kubernetes rejected the resource, or another request used the Idempotency-Key.", "Problem"
                        ),
                    },
                },
                "get": {
                    "summary": "List the backups, or report backup health",
                    "parameters": [
                        _parameter("action", "What to return.", type="string", enum=["list", "health"], default="list"),
                        *where,
                        _parameter(
                            "limit",
                            "The maximum number of backups to list.",
                            type="integer",
                            minimum=1,
                            maximum=MAX_LIMIT,
                            default=100,
                        ),
                    ],
                    "responses": {
                        "200": _answer("The backups, newest first, or a healthy report.", "Backups", "Health"),
                        **wrong,
                        "503": _answer("Backups are unhealthy. The message gives the reason.", "Health"),
                    },
                },
            },
            f"{responses.BACKUPS}/{{name}}": _watched("Get a backup", "Backup", one, wrong),
            f"{responses.RESTORES}/{{name}}": _watched("Get a restore", "Restore", one, wrong),
            responses.MIGRATIONS: _watched("Get the migration status", "Migrations", where, wrong),
        },
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": dict(SCHEMAS),
        },
    }


def text() -> str:
    """Return the document as JSON text."""
    return json.dumps(document(), indent=2, ensure_ascii=False) + "\n"


if __name__ == "__main__":
    PATH.write_text(text(), encoding="utf-8")
