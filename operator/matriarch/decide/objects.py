"""Read and build the fields that Kubernetes objects share: metadata, owners, conditions and timestamps. Pure."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, overload

Manifest = Mapping[str, Any]


def status_of(obj: Manifest | None) -> dict[str, Any]:
    return (obj or {}).get("status") or {}


def labels_of(obj: Manifest | None) -> dict[str, str]:
    return (obj or {}).get("metadata", {}).get("labels") or {}


def annotations_of(obj: Manifest | None) -> dict[str, str]:
    return (obj or {}).get("metadata", {}).get("annotations") or {}


def condition_of(obj: Manifest | None, kind: str) -> dict[str, Any]:
    """Return the condition of this type, or {}."""
    return next((entry for entry in status_of(obj).get("conditions") or () if entry.get("type") == kind), {})


def status_time(obj: Manifest | None, field: str) -> datetime | None:
    return parse_time(status_of(obj).get(field))


def has_finalizer(obj: Manifest, finalizer: str) -> bool:
    return finalizer in (obj["metadata"].get("finalizers") or ())


def has_ended(pod: Manifest) -> bool:
    return status_of(pod).get("phase") in ("Succeeded", "Failed")


def is_owned_by(obj: Manifest, uid: str) -> bool:
    return any(owner.get("uid") == uid for owner in obj["metadata"].get("ownerReferences") or ())


def owner_references(owner: Manifest, *, controller: bool = True) -> list[dict[str, Any]]:
    name = owner["metadata"]["name"]
    uid = owner["metadata"]["uid"]
    flags = {"controller": True, "blockOwnerDeletion": False} if controller else {}
    return [{"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": name, "uid": uid, **flags}]


def child_metadata(
    owner: Manifest, name: str, labels: Mapping[str, str] | None = None, *, controller: bool = True
) -> dict[str, Any]:
    """Return the metadata of an object that is deleted with `owner`."""
    namespace = owner["metadata"]["namespace"]
    owners = owner_references(owner, controller=controller)
    return without_none({"name": name, "namespace": namespace, "labels": labels, "ownerReferences": owners})


def secret_data(files: Mapping[str, str]) -> dict[str, str]:
    return {key: base64.b64encode(text.encode()).decode() for key, text in sorted(files.items())}


def without_none(fields: Manifest) -> dict[str, Any]:
    return {key: value for key, value in fields.items() if value is not None}


@overload
def rfc3339(time: datetime | str) -> str: ...
@overload
def rfc3339(time: None) -> None: ...
def rfc3339(time: datetime | str | None) -> str | None:
    """Format a time, which may be ISO 8601 text, like `2026-03-01T02:00:00Z`."""
    parsed = time if isinstance(time, datetime) else parse_time(time)
    return f"{parsed.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}" if parsed else None


def parse_time(text: object) -> datetime | None:
    """Parse a time from a status or from metadata. Return None if it is absent."""
    return datetime.fromisoformat(text) if isinstance(text, str) and text else None
