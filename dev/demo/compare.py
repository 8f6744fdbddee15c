"""Verify independently that a restored database matches its backup.

The manifest is read from the store and decrypted. Every restored table is counted and hashed through an ordinary client
connection. The Restore's own verification result is not used.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from dev.host import DevError
from matriarch.backup.postgresql.logical import fingerprint
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import FullManifest, OpenedManifest
from matriarch.repository.manifest_body import Table
from matriarch.sql.server import Server

if TYPE_CHECKING:
    from types_boto3_s3 import S3Client


@dataclass(frozen=True, slots=True)
class TableComparison:
    """A table's row count and hash in the manifest, and in the database (None if the table is missing)."""

    table: str
    rows: int
    hash: str
    found: tuple[int, str] | None

    @property
    def equal(self) -> bool:
        return self.found == (self.rows, self.hash)

    def __str__(self) -> str:
        actual = "is missing" if self.found is None else f"has {self.found[0]} rows, hash {self.found[1]}"
        return f"{self.table} {actual}; the manifest has {self.rows} rows, hash {self.hash}"


def find_manifest(client: S3Client, bucket: str, status: Mapping[str, Any]) -> FullManifest:
    """Find the manifest whose SHA-256 is in the Backup's status."""
    manifest_keys = []
    for page in client.get_paginator("list_objects_v2").paginate(Bucket=bucket):
        for entry in page.get("Contents", []):
            if "/manifests/" not in f"/{entry['Key']}":
                continue
            manifest_keys.append(entry["Key"])
            raw = client.get_object(Bucket=bucket, Key=entry["Key"])["Body"].read()
            if hashlib.sha256(raw).hexdigest() == status["manifestSha256"]:
                return FullManifest.parse(raw, where=f"manifests/{entry['Key'].rpartition('/')[2]}")
    raise DevError(
        f"no manifest in bucket {bucket} has the SHA-256 that the Backup's status names; seen: {manifest_keys}"
    )


def compare(client: S3Client, bucket: str, status: Mapping[str, Any], key: str, uri: str) -> list[TableComparison]:
    """Compare every table of the backup's only application database, in the manifest's order."""
    opened: OpenedManifest = find_manifest(client, bucket, status).open(
        [Kek.parse(key.encode(), origin="the Secret with the backup's key")]
    )
    name = uri.rpartition("/")[2]
    database = next((d for d in opened.details.databases if d.name == name), None)
    if database is None:
        available = [d.name for d in opened.details.databases]
        raise DevError(f"the backup holds no database `{name}`; it has {available}")
    return asyncio.run(_compare(database.tables, uri))


async def _compare(expected: tuple[Table, ...], uri: str) -> list[TableComparison]:
    # Use the backup engine's session settings, because the hash depends on the text format of values.
    session = await Server.from_url(uri).connect()
    try:
        tables = {(t.schema, t.name): t for t in await fingerprint.find_tables(session)}
        comparisons = []
        for table in expected:
            restored = tables.get((table.schema, table.name))
            actual = await fingerprint.measure_table(session, table, restored) if restored else None
            label = f"{table.schema}.{table.name}"
            comparisons.append(
                TableComparison(label, table.rows, table.hash, (actual.rows, actual.hash) if actual else None)
            )
        return comparisons
    finally:
        await session.close(timeout=5)
