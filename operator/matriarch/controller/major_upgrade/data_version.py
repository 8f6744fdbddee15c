"""Keep a cluster on the major version of its data while `spec.version` asks for another. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.decide.objects import status_of
from matriarch.kube.client import Object
from matriarch.postgres.version import VERSIONS
from matriarch.resources.claim import VERSION


def recorded_version(lease: Object | None) -> str | None:
    """Return the version that the last upgrade recorded in the Lease at its commit point."""
    return _annotation(lease) if lease is not None else None


def data_version(lease: Object | None, objects: Iterable[Object]) -> str | None:
    """Return the version of the data, or None if there is no data or its PVCs disagree."""
    versions = {_annotation(obj) for obj in objects if obj["kind"] == "PersistentVolumeClaim"} - {None}
    return recorded_version(lease) or (versions.pop() if len(versions) == 1 else None)


def with_version(resource: Object, version: str | None) -> Object:
    """Return the resource as if its spec had `version`, if both are versions that this release runs."""
    if version not in VERSIONS or str(resource["spec"].get("version")) not in VERSIONS:
        return resource
    return {**resource, "spec": {**resource["spec"], "version": version}}


def with_reported_version(resource: Object) -> Object:
    """Return the resource with the data's version from its status, for reconcilers that do not read the Lease."""
    effective = status_of(resource).get("effective") or {}
    return with_version(resource, effective.get("version"))


def _annotation(obj: Object) -> str | None:
    return (obj["metadata"].get("annotations") or {}).get(VERSION)
