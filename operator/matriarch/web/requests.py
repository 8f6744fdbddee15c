"""Parse API requests, and build the Backup or Restore that each one asks for.

A request body is a flat JSON object. This module checks the types of its fields. Values that belong to the resource's
spec are passed on unchanged, and the API server validates them.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from matriarch.common.digests import short_digest
from matriarch.common.errors import Refused
from matriarch.kube.client import Object
from matriarch.reports.activity import STATEMENT_ID
from matriarch.resources import names

API = "matriarch.dev/v1alpha1"
REQUEST = "matriarch.dev/request"
"""The annotation that holds the digest of the request that created a resource, if it had an Idempotency-Key."""
_KEY = re.compile(r"[!-~]{1,255}")
_GENERATED_NAME = re.compile(r"[a-z0-9][-a-z0-9]{0,39}-[0-9]{8}-[0-9]{6}-[0-9a-f]{4}")


@dataclass(frozen=True, slots=True)
class Field:
    """One body field or URL parameter. `form` is the type of its value, and `words` lists the allowed values."""

    about: str
    form: type = str
    words: tuple[str, ...] = ()
    needed: bool = False
    default: str | int | None = None
    maximum: int | None = None
    """The upper bound of a numeric URL parameter. The lower bound is 1."""


WHERE: Mapping[str, Field] = {
    "cluster": Field("The DatabaseCluster. Optional if the namespace has only one."),
    "namespace": Field(
        "The cluster's namespace. Defaults to that of the caller's ServiceAccount, or else of this API."
    ),
}
CREATE: Mapping[str, Field] = {
    **WHERE,
    "method": Field("`logical` (SQL, the default) or `physical` (data files).", words=("logical", "physical")),
    "store": Field("One of the cluster's stores. Defaults to the first."),
    "format": Field(
        "For a logical backup: `plain` (the default), or `directory` for a parallel dump.", words=("plain", "directory")
    ),
    "jobs": Field("The number of parallel sessions for the `directory` format.", int),
    "incremental": Field("For a physical backup: store only what changed. Use `{}` for the defaults.", dict),
    "maxRate": Field("The maximum read rate in bytes per second, such as `20Mi`."),
}
RESTORE: Mapping[str, Field] = {
    **WHERE,
    "backupId": Field(
        "The backup to restore: its file name with or without extensions, its id, the Backup's name, "
        "`latest`, or a date followed by the start of the id or of the time, such as "
        "`backup-2024-01-15-123456`, if that matches exactly one backup. `latest` restores the stated recovery "
        "point, with any archived changes. With `recoveryTarget.time`, it is the newest backup from which that time "
        "can be reached.",
        needed=True,
    ),
    "target": Field(
        "The name of a new cluster, or for `matriarch serve` of a new database or file. By default, the data of "
        "`cluster` is replaced in place."
    ),
    "application": Field(
        'For an in-place restore: labels of the workloads to stop while it runs, such as `{"app": "shop"}`.', dict
    ),
    "skipSafetyBackup": Field(
        "For a physical in-place restore: replace the data even if it cannot be backed up first.", bool
    ),
    "overrides": Field("With `target`: settings of the new cluster, as in a Restore's `spec.target.overrides`.", dict),
    "recoveryTarget": Field("The point-in-time recovery target, as in a Restore's `spec.recoveryTarget`.", dict),
    "maxRate": Field("The maximum download rate in bytes per second, such as `50Mi`."),
}
NODE: Mapping[str, Field] = {
    **WHERE,
    "nodeId": Field(
        "An instance's name, `master-1` for the primary, or `slave-N` or `replica-N` for the Nth replica by name.",
        needed=True,
    ),
}
DRILL: Mapping[str, Field] = {
    **WHERE,
    "schedule": Field("The BackupSchedule whose newest backup is tested. Optional if the cluster has only one."),
}
CANCEL: Mapping[str, Field] = {**WHERE, "id": Field("The `id` of a statement in the activity list.", needed=True)}
ACTIONS: Mapping[str, Mapping[str, Field]] = {"create": CREATE, "restore": RESTORE}
_KINDS = {"create": "Backup", "restore": "Restore", "drill": "Drill"}
_JSON = {str: "a string", int: "an integer", bool: "true or false", dict: "an object"}


@dataclass(frozen=True, slots=True)
class ResourceRequest:
    """A request for a backup, a restore or a drill. `given` holds its fields except `action`."""

    action: str
    given: Mapping[str, Any]
    key: str | None = None
    digest: str = field(default="", repr=False)
    is_anonymous: bool = False  # `matriarch serve` has admitted the caller without a key

    @property
    def kind(self) -> str:
        return _KINDS[self.action]

    @property
    def kept_name(self) -> str | None:
        """The resource name derived from the Idempotency-Key alone, or None if the request has no key.

        A key that has the form of `new_name` is used as it is, so that the dashboard's requests get readable names.
        """
        if self.key is None or _GENERATED_NAME.fullmatch(self.key):
            return self.key
        return f"request-{short_digest(self.key, length=20)}"

    def new_name(self, cluster: str, now: datetime) -> str:
        """Generate the resource name for a request without an Idempotency-Key."""
        return f"{self.given.get('target') or cluster}-{now:%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"


def parse_request(body: bytes, query: Mapping[str, str], key: str | None) -> ResourceRequest:
    """Parse and validate a request for a backup or a restore. Raises Refused with the first error."""
    fields = _parse_object(body, query, '{"action": "create"}')
    _check_key(key)
    action = fields.pop("action", None)
    if not isinstance(action, str) or action not in ACTIONS:
        raise Refused('"action" must be "create" or "restore".', reason="BadRequest")
    _check(fields, ACTIONS[action], action)
    return ResourceRequest(action, fields, key, _digest(action, fields))


def parse_drill_request(body: bytes, query: Mapping[str, str], key: str | None) -> ResourceRequest:
    """Parse and validate a request for a drill. Raises Refused."""
    fields = _parse_object(body, query, '{"schedule": "nightly"}')
    _check_key(key)
    _check(fields, DRILL, "drill")
    return ResourceRequest("drill", fields, key, _digest("drill", fields))


def _check_key(key: str | None) -> None:
    if key is not None and not _KEY.fullmatch(key):
        raise Refused("Idempotency-Key must have 1 to 255 visible ASCII characters.", reason="BadRequest")


def _digest(action: str, fields: Mapping[str, Any]) -> str:
    return hashlib.sha256(json.dumps([action, fields], sort_keys=True).encode()).hexdigest()


def parse_node_request(body: bytes, query: Mapping[str, str], action: str) -> dict[str, str]:
    """Parse and validate a request to promote or synchronize a replica. Raises Refused."""
    fields = _parse_object(body, query, '{"nodeId": "slave-1"}')
    _check(fields, NODE, action)
    return fields


def parse_cancel_request(body: bytes, query: Mapping[str, str]) -> dict[str, str]:
    """Parse and validate a request to cancel a statement. Raises Refused."""
    fields = _parse_object(body, query, '{"id": "4711-64c1f0a2b3d4e"}')
    _check(fields, CANCEL, "cancel")
    if not STATEMENT_ID.fullmatch(fields["id"]):
        raise Refused("id must be the `id` of a statement in the activity list, not its `pid`.", reason="BadRequest")
    return fields


def _parse_object(body: bytes, query: Mapping[str, str], example: str) -> dict[str, Any]:
    """Return the body's fields, together with the cluster and namespace from the URL."""
    try:
        document = json.loads(body)
    except (ValueError, RecursionError):
        raise Refused("The body is not valid JSON.", reason="BadRequest") from None
    if not isinstance(document, dict):
        raise Refused(f"The body must be a JSON object such as {example}.", reason="BadRequest")
    for name, value in parse_query(query, WHERE).items():
        if document.setdefault(name, value) != value:
            raise Refused(f"{name} is {value} in the URL but has a different value in the body.", reason="BadRequest")
    return document


def parse_query(query: Mapping[str, str], allowed: Mapping[str, Field]) -> dict[str, Any]:
    """Validate a URL's parameters, and return them with numbers converted and defaults added. Raises Refused."""
    if unknown := sorted(set(query) - set(allowed)):
        valid = f"the valid parameters are {_listed(allowed)}" if allowed else "this path has none"
        raise Refused(f"Unknown parameter {unknown[0]}: {valid}.", reason="BadRequest")
    parameters: dict[str, Any] = {
        name: definition.default for name, definition in allowed.items() if definition.default is not None
    }
    for name, text in dict(query).items():
        maximum = allowed[name].maximum
        if maximum is not None and not (re.fullmatch("[0-9]{1,9}", text) and 1 <= int(text) <= maximum):
            raise Refused(f"{name} must be a number from 1 to {maximum}.", reason="BadRequest")
        parameters[name] = text if maximum is None else int(text)
    _check(parameters, allowed, "a URL")
    return parameters


def _check(values: Mapping[str, Any], allowed: Mapping[str, Field], subject: str) -> None:
    if unknown := sorted(set(values) - set(allowed)):
        raise Refused(
            f"{subject} has no field {unknown[0]}: the valid fields are {_listed(allowed)}.", reason="BadRequest"
        )
    for name, definition in allowed.items():
        if name not in values:
            if definition.needed:
                raise Refused(f"{subject} needs {name}.", reason="BadRequest")
            continue
        value = values[name]
        if type(value) is not definition.form:
            raise Refused(f"{name} must be {_JSON[definition.form]}.", reason="BadRequest")
        if definition.words and value not in definition.words:
            raise Refused(f"{name} must be {' or '.join(definition.words)}.", reason="BadRequest")
        if name in ("cluster", "namespace", "target") and not names.NAME.fullmatch(str(value)):
            raise Refused(f"{name} is not a valid Kubernetes name: use a-z, 0-9 and -.", reason="BadRequest")


def _listed(words: Mapping[str, Any]) -> str:
    return ", ".join(words)


def backup_for(request: ResourceRequest, cluster: str) -> Object:
    """Return the spec of the requested Backup."""
    return {"cluster": cluster, **{name: value for name, value in request.given.items() if name not in WHERE}}


def restore_for(request: ResourceRequest, cluster: str, source: Mapping[str, object]) -> Object:
    """Return the spec of a Restore from this source.

    Without a target, the Restore runs the whole in-place procedure: it stops the application, backs up the current
    data, restores and verifies the backup, and then lets clients and the application back in.

    Raises Refused if an in-place option is combined with a target, or if `overrides` is given without one.
    """
    fields = request.given
    new_cluster = fields.get("target")
    forbidden = ("application", "skipSafetyBackup") if new_cluster is not None else ("overrides",)
    if misplaced := [name for name in forbidden if name in fields]:
        cause = (
            "a new cluster replaces nothing"
            if new_cluster is not None
            else "an existing cluster is configured in its own spec"
        )
        raise Refused(f"{misplaced[0]} is not allowed here: {cause}.", reason="BadRequest")
    target: Object = {"cluster": new_cluster or cluster}
    spec: Object = {"source": source, "target": target}
    if "overrides" in fields:
        target["overrides"] = fields["overrides"]
    if new_cluster is None:
        spec["inPlace"] = {"confirm": cluster}
        if "application" in fields:
            spec["inPlace"]["applicationSelector"] = {"matchLabels": fields["application"]}
        if "skipSafetyBackup" in fields:
            spec["inPlace"]["skipSafetyBackup"] = fields["skipSafetyBackup"]
    return spec | {name: fields[name] for name in ("recoveryTarget", "maxRate") if name in fields}


def resource(request: ResourceRequest, namespace: str, name: str, spec: Object) -> Object:
    """Return the manifest of the resource to create."""
    metadata: Object = {"name": name, "namespace": namespace}
    if request.key is not None:
        metadata["annotations"] = {REQUEST: request.digest}
    return {"apiVersion": API, "kind": request.kind, "metadata": metadata, "spec": spec}


def check_same_request(existing: Object, request: ResourceRequest) -> Object:
    """Return `existing` if an identical request with this Idempotency-Key created it.

    Raises Refused (KeyReused) if the key was used for a different request.
    """
    if (existing["metadata"].get("annotations") or {}).get(REQUEST) != request.digest:
        name = existing["metadata"]["name"]
        raise Refused(
            f"This Idempotency-Key was used by a different request, which created {request.kind} {name}: "
            "use a new key.",
            reason="KeyReused",
        )
    return existing
