"""Writes docs/reference/openapi.json: `python -m dev.generate.openapi`. A test compares it.

What a body may hold is taken from where it is read; how answers look stands here, and a test holds it against them.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from matriarch.web import requests, responses
from matriarch.web.api import MOST

PATH = Path(__file__).parents[2] / "docs/reference/openapi.json"
Schema = dict[str, Any]

_TYPES = {str: "string", int: "integer", bool: "boolean", dict: "object"}
_TEXT: Schema = {"type": ["string", "null"]}
_NUMBER: Schema = {"type": ["integer", "null"]}
_TIME: Schema = {"type": ["string", "null"], "format": "date-time"}
_SURE: Schema = {"type": "string"}
_FLAG: Schema = {"type": "boolean"}


def _object(properties: Mapping[str, Schema], *, empty: bool = False) -> Schema:
    """Every field is there in every answer; `empty`: the whole may be null."""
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
_WATCH = _about(_SURE, "Where to look again: a path with its query.")
_STATE = _about({"type": "string", "examples": ["Pending", "Running", "Complete", "Failed"]}, "How far it is.")

BACKUP = _object({
    "backupId": _about(_TEXT, "The file's name, once it is chosen: what a restore takes."),
    "id": _TEXT,
    "name": _about(_SURE, "Of the Backup in Kubernetes."),
    "namespace": _SURE,
    "cluster": _SURE,
    "method": {"type": "string", "enum": ["logical", "physical"]},
    "state": _STATE,
    "message": _SURE,
    "created": _TIME,
    "started": _TIME,
    "completed": _TIME,
    "sizeBytes": _about(_NUMBER, "Before compression."),
    "storedBytes": _NUMBER,
    "encrypted": {"type": ["boolean", "null"]},
    "verified": _about(_FLAG, "A restore or a drill brought it back. Only a list knows."),
    "suspect": _about(_FLAG, "Pages failed their checksum: it is not restored."),
    "store": _TEXT,
    "expires": _about(_TIME, "When retention deletes it, where that is decided. Only a list knows."),
    "progress": _PROGRESS,
    "watch": _WATCH,
})  # fmt: skip
RESTORE = _object({
    "backupId": _about(_TEXT, "The file's name, once it was looked at."),
    "backup": _about(_TEXT, "The Backup in Kubernetes."),
    "name": _about(_SURE, "Of the Restore in Kubernetes."),
    "namespace": _SURE,
    "cluster": _about(_SURE, "The one that gets the data."),
    "inPlace": _about(_FLAG, "Its data is replaced."),
    "state": _STATE,
    "message": _SURE,
    "created": _TIME,
    "started": _TIME,
    "completed": _TIME,
    "safetyBackup": _about(_TEXT, "The Backup of the data that is replaced."),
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
PROBLEM = _object({"reason": _about(_SURE, "One word for programs."), "message": _about(_SURE, "One sentence.")})
SCHEMAS: Mapping[str, Schema] = {
    "Backup": BACKUP, "Restore": RESTORE, "Backups": BACKUPS, "Health": HEALTH, "Problem": PROBLEM,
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
    "401": _answer("No token, or one that Kubernetes does not know.", "Problem"),
    "403": _answer("The caller may not do this in Kubernetes.", "Problem"),
    "404": _answer("There is no such cluster, backup or restore.", "Problem"),
    "502": _answer("The API server of Kubernetes does not answer.", "Problem"),
}


def _watched(about: str, name: str, parameters: list[Schema], wrong: Schema) -> Schema:
    return {"get": {"summary": about, "parameters": parameters, "responses": {"200": _answer("It.", name), **wrong}}}


def document() -> Schema:
    """The whole description."""
    where = [_parameter(name, one.about) for name, one in requests.WHERE.items()]
    one = [_parameter("name", "Of the resource.", where="path"), where[1]]
    wrong = {"400": _answer("The request is wrong, or names several things.", "Problem"), **_REFUSED}
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Matriarch",
            "version": "v1alpha1",
            "description": "Backups and restores of database clusters. Tokens, rights and the audit log are those of"
            " Kubernetes. See docs/rest-api.md.",
        },
        "security": [{"token": []}],
        "paths": {
            responses.BACKUPS: {
                "post": {
                    "summary": "Make a backup, or restore one",
                    "parameters": [
                        *where,
                        _parameter("Idempotency-Key", "A repeated request with it makes nothing new.", where="header"),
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
                        "202": _answer("It is asked for; Location says where to watch it.", "Backup", "Restore"),
                        **wrong,
                        "409": _answer("There is one of that name.", "Problem"),
                        "413": _answer("The body is too large.", "Problem"),
                        "422": _answer(
                            "Kubernetes does not take it, or the Idempotency-Key was another request's.", "Problem"
                        ),
                    },
                },
                "get": {
                    "summary": "List the backups, or say whether they are well",
                    "parameters": [
                        _parameter("action", "What is asked.", type="string", enum=["list", "health"], default="list"),
                        *where,
                        _parameter("limit", "So many at most.", type="integer", minimum=1, maximum=MOST, default=100),
                    ],
                    "responses": {
                        "200": _answer("The newest first; or: all is well.", "Backups", "Health"),
                        **wrong,
                        "503": _answer("Backups are not well: the message says why.", "Health"),
                    },
                },
            },
            f"{responses.BACKUPS}/{{name}}": _watched("One backup", "Backup", one, wrong),
            f"{responses.RESTORES}/{{name}}": _watched("One restore", "Restore", one, wrong),
        },
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": dict(SCHEMAS),
        },
    }


def text() -> str:
    """The file's content."""
    return json.dumps(document(), indent=2, ensure_ascii=False) + "\n"


if __name__ == "__main__":
    PATH.write_text(text(), encoding="utf-8")
