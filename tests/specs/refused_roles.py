"""DatabaseRole specs that the API server refuses."""

from matriarch.api.role import DatabaseRoleSpec, Password
from tests.specs.api_manifests import InvalidManifest

_FIXED, _RESERVED, _LONG, _SUPERUSER, _MEMBER, _PRESET, _SYSTEM, _LOGIN = (r.message for r in DatabaseRoleSpec.rules)
_GENERATED, _OVERLAP = (rule.message for rule in Password.rules)
_OWN = {"secretKeyRef": {"name": "mine"}}


def _bad(what, change, field, message, **more):
    return InvalidManifest(f"role {what}", "DatabaseRole", change, field, message, **more)


ROLES = (
    _bad("renamed", {"name": "other"}, "spec", _FIXED, old={}, twin=False),
    _bad("named postgres", {"name": "postgres"}, "spec.name", _RESERVED),
    _bad("named like a login role", {"name": "app_login_a"}, "spec.name", _RESERVED),
    _bad("with a name of 56 bytes", {"name": "é" * 28}, "spec.name", _LONG),
    _bad("as a superuser", {"superuser": True}, "spec.superuser", _SUPERUSER),
    _bad("that runs programs", {"memberOf": ["pg_execute_server_program"]}, "spec.memberOf", _MEMBER),
    _bad("with schemas and no preset", {"schemas": ["sales"]}, "spec.schemas", _PRESET),
    _bad("that writes the catalog", {"preset": "read-write", "schemas": ["pg_catalog"]}, "spec.schemas", _SYSTEM),
    _bad(
        "with a grant on the catalog",
        {"grants": [{"schema": "pg_catalog", "privileges": ["UPDATE"]}]},
        "spec.grants[0].schema",
        _SYSTEM,
    ),
    _bad("with a password and no login", {"login": False, "password": _OWN}, "spec.password", _LOGIN),
    _bad("that rotates a given password", {"password": {**_OWN, "rotateEveryDays": 9}}, "spec.password", _GENERATED),
    _bad(
        "with an overlap beyond the next rotation",
        {"password": {"rotateEveryDays": 1, "overlapMinutes": 1441}},
        "spec.password.overlapMinutes",
        _OVERLAP,
    ),
)
