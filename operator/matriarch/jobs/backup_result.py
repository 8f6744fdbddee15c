"""Convert the manifest of a complete backup into a Job's BackupResult."""

from __future__ import annotations

from typing import Any

from matriarch.jobs.result import BackupResult, DatabaseResult, PhysicalResult
from matriarch.postgres.config.preload import EXTENSION_LIBRARIES
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Physical
from matriarch.repository.stores.base import Store


def describe(store: Store, opened: OpenedManifest) -> BackupResult:
    body = opened.body
    physical = opened.body.physical
    return BackupResult(
        id=body.id,
        name=body.file,
        sequence=body.sequence,
        started=body.started,
        finished=body.finished,
        size=body.size,
        stored_size=body.stored_size,
        location=f"{store.address}/{body.object.path}",
        sha256=body.object.stored_sha256,
        manifest=opened.manifest.key,
        manifest_sha256=opened.manifest.sha256,
        encrypted=body.encryption is not None,
        key_id=body.encryption.slots[0]["kek"] if body.encryption else None,
        server_version=body.origin.server_version,
        system_identifier=body.origin.system_identifier,
        timeline=body.origin.timeline,
        snapshot_lsn=body.snapshot_lsn,
        source=body.origin.source,
        instance=body.origin.instance,
        databases=_largest_databases(opened),
        tables=body.tables,
        rows=body.rows,
        bookkeeping_rows=opened.manifest.bookkeeping_rows,
        physical=PhysicalResult(
            start_lsn=physical.start_lsn,
            files=physical.files,
            pages=physical.pages,
            pages_checked=physical.pages_checked,
            bad_pages=physical.bad_pages,
            **_lineage(physical),
        )
        if physical is not None
        else None,
    )


def _largest_databases(opened: OpenedManifest) -> tuple[DatabaseResult, ...]:
    if (file := opened.body.sqlite) is not None:
        return (DatabaseResult(name=file.path.rpartition("/")[2], owner="", size=opened.body.size),)
    listed: list[DatabaseResult] = []
    for d in sorted(opened.details.databases, key=lambda d: d.size, reverse=True):
        preloads = tuple(name for name in d.extensions if name in EXTENSION_LIBRARIES)
        # A result's size is limited, but a new cluster must learn of every library that the restore needs.
        if len(listed) < 10 or set(preloads).difference(*(larger.preloads for larger in listed)):
            listed.append(DatabaseResult(name=d.name, owner=d.properties.owner, size=d.size, preloads=preloads))
    return tuple(listed)


def _lineage(physical: Physical) -> dict[str, Any]:
    lineage = physical.lineage
    if lineage is None:
        return {}
    cause = lineage.because
    max_length = 300  # The result must fit in a termination message.
    if cause is not None and len(cause) > max_length:
        cause = cause[: max_length - 1] + "…"
    return {
        "type": lineage.type,
        "parent": lineage.parent,
        "increments": lineage.increments,
        "full_because": cause,
        "whole_size": lineage.whole_size,
    }
