"""Translate a store into Litestream's configuration and environment.

The configuration never contains a credential. Litestream cannot read an S3 key from a file of its own, so the key is
read from the mounted Secret and passed in the environment of that one process.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.jobs.shipping_spec import ShippingSpec
from matriarch.repository.spec import StoreSpec

FOLDER = "litestream"
"""The subfolder of a cluster's folder. The catalog, verification and retention of backups do not look into it."""
SHUTDOWN_SECONDS = 20
SNAPSHOT_HOURS = 24

_S3_FILES = {
    "AWS_ACCESS_KEY_ID": "access-key",
    "AWS_SECRET_ACCESS_KEY": "secret-key",
    "AWS_SESSION_TOKEN": "session-token",
}


def shipping_config(spec: ShippingSpec, socket: Path) -> dict[str, Any]:
    """Return the configuration for `litestream replicate`."""
    replica = {**_replica(spec.store), "sync-interval": f"{spec.sync_interval_milliseconds}ms"}
    return {
        "dbs": [{"path": spec.database, "replica": replica}],
        "socket": {"enabled": True, "path": str(socket)},
        # The start of the window needs the last snapshot before it, which is up to one interval older.
        "snapshot": {
            "interval": f"{SNAPSHOT_HOURS}h",
            "retention": f"{spec.recovery_window_days * 24 + SNAPSHOT_HOURS}h",
        },
        "l0-retention-check-interval": "5m",  # each check lists thousands of objects; the default is 15 seconds
        "shutdown-timeout": f"{SHUTDOWN_SECONDS}s",
        "logging": {"type": "json"},
    }


def restore_config(store: StoreSpec, output: Path) -> dict[str, Any]:
    """Return the configuration for the commands that read the store. They print their results to standard output."""
    return {"dbs": [{"path": str(output), "replica": _replica(store)}], "logging": {"stderr": True, "level": "error"}}


def _replica(cluster_store: StoreSpec) -> dict[str, Any]:
    store = cluster_store.below(FOLDER)
    if (s3 := store.s3) is not None:
        if s3.as_of is not None:
            raise Refused("Litestream cannot read an earlier state of a bucket; remove asOf.", reason=Reason.BAD_SPEC)
        optional = {"region": s3.region, "endpoint": s3.endpoint, "force-path-style": s3.path_style}
        if s3.encryption is not None:
            optional["sse-kms-key-id"] = s3.encryption.kms_key_id
        options = {key: value for key, value in optional.items() if value is not None}
        return {"type": "s3", "bucket": s3.bucket, "path": s3.prefix, **options}
    if store.gcs is not None:
        return {"type": "gs", "bucket": store.gcs.bucket, "path": store.gcs.prefix}
    if store.bucket is not None:
        kind = store.bucket.kind.capitalize()
        raise Refused(f"Shipping does not support {kind}; use an s3, gcs or local store.", reason=Reason.BAD_SPEC)
    assert store.local is not None
    return {"type": "file", "path": str(Path(store.local.path, store.local.prefix))}


def environment(store: StoreSpec) -> dict[str, str]:
    """Return Litestream's environment, with the store's credentials and CA.

    Without mounted credentials, Litestream uses the cloud's default chain, such as a workload identity.
    """
    # Litestream fails to start if AWS_CA_BUNDLE is set.
    env = {name: value for name, value in os.environ.items() if name != "AWS_CA_BUNDLE"}
    if store.s3 is not None:
        files = _mounted_files(store.s3.credentials)
        env |= {variable: files[name].read_text().strip() for variable, name in _S3_FILES.items() if name in files}
        if "ca.crt" in files:
            # Go trusts the union of this file and this folder, so both must be set to replace the public CAs.
            env |= {"SSL_CERT_FILE": str(files["ca.crt"]), "SSL_CERT_DIR": os.devnull}
    elif store.gcs is not None and store.gcs.endpoint is not None:
        if not store.gcs.endpoint.startswith("http://"):
            raise Refused(
                f"Litestream cannot authenticate to the custom endpoint {store.gcs.endpoint}; remove gcs.endpoint, or "
                "ship to another store.",
                reason=Reason.BAD_SPEC,
            )
        env["STORAGE_EMULATOR_HOST"] = store.gcs.endpoint
    elif store.gcs is not None and (key := _mounted_files(store.gcs.credentials).get("key.json")):
        env["GOOGLE_APPLICATION_CREDENTIALS"] = str(key)
    return env


def credential_files(store: StoreSpec) -> list[Path]:
    """Return the mounted files that Litestream's access to the store depends on."""
    bucket = store.bucket
    return sorted(_mounted_files(bucket.credentials).values()) if bucket else []


def _mounted_files(folder: str) -> dict[str, Path]:
    return {path.name: path for path in Path(folder).glob("*") if path.is_file()} if folder else {}
