"""A local store with complete backups of any age, as backup Jobs would write them."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.wal_archive.key_rotation import add_slot
from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.repository import catalog, failed_checks, names, ownership
from matriarch.repository.crypto.format import SUITE
from matriarch.repository.crypto.keys import Dek, Kek
from matriarch.repository.manifest import Manifest, object_context, write
from matriarch.repository.manifest_body import Body, Details, Encryption, Origin
from matriarch.repository.names import BackupName
from matriarch.repository.pipeline import Packer
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory

KEY = Kek.of(b"k" * 32)
SYSTEM = "7000000000000000001"
ORIGIN = Origin(
    namespace="prod",
    cluster="orders",
    cluster_uid="u",
    instance="orders-2",
    system_identifier=SYSTEM,
    timeline=3,
    source="standby",
    server_version="17.6",
    tool_version="test",
)


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    (tmp_path / "store").mkdir()
    directory = LocalDirectory(LocalStore(path=str(tmp_path / "store")))
    ownership.claim(directory, None, SYSTEM, "now")
    return directory


def add_backup(
    store: LocalDirectory, age_days: float, *, key: Kek | None = KEY, text: bytes = b"SELECT 1;\n", **body_fields: Any
) -> Manifest:
    """Add a complete backup of the given age. `body_fields` overrides fields of its manifest."""
    finished = datetime.now(UTC) - timedelta(days=age_days)
    name = BackupName(finished, names.new_id())
    path = f"logical/{name.file(compressed=True, encrypted=key is not None, sqlite='sqlite' in body_fields)}"
    if body_fields.get("physical"):  # only its manifest is real
        suffix = ".enc" if key else ""
        path = f"physical/{name.id}/map.json.zst{suffix}"
        body_fields = {**body_fields, "file": str(name)}

    # Write the data object.
    dek = Dek.generate() if key else None
    encryption = Encryption(suite=SUITE, dek=dek.id, slots=(key.wrap(dek),)) if key and dek else None
    context = object_context(origin=ORIGIN, backup_id=name.id, path=path, codec="gzip")
    with Packer(store, path, codec="gzip", context=context, dek=dek, encryption=encryption, estimate=0) as packer:
        packer.write(text)
        packer.end_section("roles")
        data = packer.finish()

    # Write the manifest, linked to the newest one.
    details = Details(sections=packer.sections, databases=(), role_passwords=True)
    sequence, previous = catalog.newest(store)
    body = Body(
        format=1,
        kind="logical",
        sequence=sequence + 1,
        previous=previous,
        id=name.id,
        name=str(name),
        file=path.rpartition("/")[2],
        started=names.timestamp(finished),
        finished=names.timestamp(finished),
        resource=None,
        schedule=None,
        scheduled_for=None,
        origin=ORIGIN,
        snapshot_lsn="0/0",
        encryption=encryption,
        object=data,
        tables=0,
        rows=0,
        warnings=(),
        details="",
    )
    manifest = write(replace(body, **body_fields), details, dek)
    store.put(manifest.key, manifest.raw, if_absent=True)
    return manifest


def fail_check(store: LocalDirectory, manifest: Manifest, depth: Depth = Depth.READ) -> None:
    reason = Reason.OBJECT_CORRUPT if depth is Depth.READ else Reason.VERIFICATION_FAILED
    failed_checks.record_failure(store, manifest, depth, Corrupt("It differs.", reason=reason))


def backup_ids(store: LocalDirectory) -> list[str]:
    return [m.body.id for m in catalog.read_catalog(store).manifests]


def object_keys(store: LocalDirectory) -> set[str]:
    return {e.key for e in store.list("")}


def add_key_slot(store: LocalDirectory, manifest: Manifest, old: Kek, new: Kek) -> None:
    """Add a slot for the new key to one backup, as a key rotation does."""
    assert manifest.body.encryption is not None
    add_slot(store, manifest.body.name, manifest.body.encryption.dek, manifest.body.encryption.slots, (old,), new)
