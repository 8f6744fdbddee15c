"""Shared helpers of the commands that work without Kubernetes, and the logical backup command.

Commands that read a store are in `listing.py` and `logical_restore.py`, because their imports would slow down every
backup.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from matriarch.cli import terminal
from matriarch.cli.terminal import note, show, show_json
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.jsonclass import encode
from matriarch.common.progress import ProgressTracker, size
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle
from matriarch.common.typed_time import to_rfc3339
from matriarch.jobs.spec import BackupTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.ownership import only_cluster
from matriarch.repository.spec import AzureStore, GcsStore, LocalStore, S3Store, ServerSideEncryption, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store

_STORE_FORMS = "s3://bucket/prefix, gs://bucket/prefix, azure://account/container/prefix or a directory"


def parse_store(text: str, endpoint: str | None) -> StoreSpec:
    """Parse `s3://bucket/prefix`, `gs://bucket/prefix`, `azure://account/container/prefix` or a directory path.

    Credentials come from the cloud's usual environment variables. `?as-of=2026-03-01T14:05:00Z` after an S3 prefix
    reads the bucket as of that time. Raises Refused (BadSpec).
    """
    if text.lstrip().lower().startswith("azure:"):
        return StoreSpec(azure=_azure(text.strip(), endpoint))
    if "://" in text and not text.lstrip().lower().startswith(("s3:", "gs:", "file:")):
        raise Refused(  # The text is not quoted, because it may be a database URL with a password.
            f"The value of --store is not a valid store URL. Use {_STORE_FORMS}.",
            reason=Reason.BAD_SPEC,
        )
    try:
        parts = urlsplit(text)
    except ValueError as error:
        raise Refused(f"{text} is not a valid store URL: {error}.", reason=Reason.BAD_SPEC) from None
    if parts.scheme == "s3":
        if not parts.netloc:
            raise Refused(f"{text} has no bucket name. Use s3://bucket/prefix.", reason=Reason.BAD_SPEC)
        endpoint = endpoint or os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
        prefix = unquote(parts.path).strip("/")
        asked = parse_qs(parts.query.replace("+", "%2B"), keep_blank_values=True)  # a time zone, not a space
        if set(asked) - {"as-of", "sse", "kms-key-id"}:
            raise Refused(
                f"{text} has an unsupported query parameter. The supported ones are as-of, sse and kms-key-id.",
                reason=Reason.BAD_SPEC,
            )
        moment = to_rfc3339(asked["as-of"][0]) if "as-of" in asked else None
        where = S3Store(
            bucket=parts.netloc,
            prefix=prefix,
            endpoint=endpoint,
            credentials="",
            as_of=moment,
            encryption=_server_side_encryption(asked),
        )
        return StoreSpec(s3=where)
    if parts.scheme == "gs":
        return StoreSpec(gcs=_gcs(text, endpoint))
    if parts.scheme not in ("", "file"):
        raise Refused(
            f"{text} is not a valid store URL. Use {_STORE_FORMS}.",
            reason=Reason.BAD_SPEC,
        )
    path = unquote(parts.path) if parts.scheme == "file" else text
    return StoreSpec(local=LocalStore(path=str(Path(path).expanduser().absolute())))


def _server_side_encryption(query: dict[str, list[str]]) -> ServerSideEncryption | None:
    match query.get("sse"), query.get("kms-key-id"):
        case None, None:
            return None
        case ["AES256"], None:
            return ServerSideEncryption(algorithm="AES256")
        case None | ["aws:kms"], key:
            return ServerSideEncryption(algorithm="aws:kms", kms_key_id=key[0] if key else None)
    raise Refused("sse must be aws:kms or AES256, and kms-key-id works only with aws:kms.", reason=Reason.BAD_SPEC)


def _gcs(text: str, endpoint: str | None) -> GcsStore:
    parts = urlsplit(text)
    if not parts.netloc:
        raise Refused(f"{text} has no bucket name. Use gs://bucket/prefix.", reason=Reason.BAD_SPEC)
    if "as-of" in parse_qs(parts.query, keep_blank_values=True):
        raise Refused(
            "as-of is supported only for S3 buckets. Omit it, and see docs/backup/stores.md for how to recover "
            "deleted objects in Google Cloud Storage.",
            reason=Reason.BAD_SPEC,
        )
    if parts.query:
        raise Refused(f"{text} has an unsupported query parameter. Use gs://bucket/prefix.", reason=Reason.BAD_SPEC)
    return GcsStore(
        bucket=parts.netloc,
        prefix=unquote(parts.path).strip("/"),
        project=os.environ.get("GOOGLE_CLOUD_PROJECT"),
        endpoint=endpoint or os.environ.get("STORAGE_EMULATOR_HOST"),
        credentials="",
    )


def _azure(text: str, endpoint: str | None) -> AzureStore:
    """Parse an Azure URL. No error quotes it or the endpoint, because either may have been pasted with a SAS token."""
    from matriarch.repository.stores import azure_credentials as azure

    if "?" in text:
        raise Refused(
            "An azure:// store takes no query. Put a SAS token in AZURE_STORAGE_SAS_TOKEN; as-of is only for S3.",
            reason=Reason.BAD_SPEC,
        )
    url = rf"(?i:azure)://(?P<account>{azure.ACCOUNT})/(?P<container>{azure.CONTAINER})(/(?P<prefix>[^#]*))?"
    if (found := re.fullmatch(url, text)) is None:
        raise Refused(
            "The value of --store is not a valid Azure URL. Use azure://account/container/prefix, with the names of "
            "the account and the container in lower case.",
            reason=Reason.BAD_SPEC,
        )
    endpoint = endpoint or os.environ.get("AZURE_STORAGE_SERVICE_ENDPOINT")
    if not endpoint and (credential := azure.environment_credential()) is not None:
        endpoint = credential.endpoint
    if endpoint and not re.fullmatch(azure.ENDPOINT, endpoint):
        raise Refused("The Azure endpoint is invalid. Use the account's URL, without a query.", reason=Reason.BAD_SPEC)
    return AzureStore(
        account=found["account"],
        container=found["container"],
        prefix=unquote(found["prefix"] or "").strip("/"),
        endpoint=endpoint or None,
        credentials="",
    )


def read_keys(files: list[Path]) -> tuple[Kek, ...]:
    """Return the keys in `files`, followed by the one in BACKUP_ENCRYPTION_KEY."""
    found = [Kek.read(path) for path in files]
    if (key := Kek.from_environment()) is not None:
        found.append(key)
    return tuple({key.id: key for key in found}.values())


def start_tracking(max_rate: int | None) -> tuple[StopFlag, ProgressTracker]:
    """Return the stop flag and progress tracker for a long command. `max_rate` is in bytes per second."""
    stop = StopFlag()
    return stop, ProgressTracker(throttle=Throttle(max_rate, stop.sleep) if max_rate is not None else None)


def open_backup_store(spec: StoreSpec, stop: StopFlag) -> Store:
    """Open the store for a PostgreSQL backup, and create its directory unless a volume seems to be unmounted."""
    if spec.local is not None:
        path = Path(spec.local.path).absolute()
        # A missing or empty parent may be a mount point. The store's own check then reports the missing directory.
        with contextlib.suppress(OSError):
            if any(path.parent.iterdir()) or path.parent.is_mount() or path.parent == Path.cwd():
                path.mkdir(mode=0o700)
                note(f"created the directory {path}")
    return open_store(spec, stop)


def backup(
    url: str, store: str, *, endpoint: str | None, key_files: list[Path], unencrypted: bool, compress: bool,
    directory: bool, jobs: int, max_rate: int | None, databases: list[str], as_json: bool,
) -> None:  # fmt: skip
    # Imported here, so that the SQLite commands do not load the PostgreSQL engine.
    from matriarch.backup.postgresql.dump import backup as engine
    from matriarch.backup.postgresql.logical.native import NATIVE
    from matriarch.sql.server import Server

    if directory and NATIVE is None:
        note(
            "warning: This installation lacks the C library of the image, so large tables are not read in parallel. "
            "The backup is complete all the same. See docs/cluster/install.md."
        )
    stop, tracker = start_tracking(max_rate)

    async def work() -> tuple[OpenedManifest, tuple[str, ...], Store]:
        keys = read_keys(key_files)
        server = Server.from_url(url)
        # A URL that names an application database selects it. `postgres` or no database selects all.
        chosen = tuple(databases) or ((server.database,) if server.database not in (None, "postgres") else ())
        where = open_backup_store(parse_store(store, endpoint), stop)
        task = BackupTask(
            databases=chosen,
            form="directory" if directory else "plain",
            jobs=jobs,
            compression=compress,
            encryption=not unencrypted,
        )
        request = engine.BackupRequest(
            store=where,
            servers=[server],
            prefer="any",
            key=None if unencrypted or not keys else keys[0],
            task=task,
            tracker=tracker,
            stop=stop,
        )
        opened, warnings = await engine.backup(request)
        return opened, warnings, where

    opened, warnings, where = terminal.run(work(), line=lambda: format_progress(tracker), stop=stop.set)
    body = opened.body
    for warning in warnings:
        note(f"warning: {warning}")
    if as_json:
        omitted = {d.name: d.omitted_schemas for d in opened.details.databases if d.omitted_schemas}
        show_json(describe(opened.manifest) | ({"omitted_schemas": omitted} if omitted else {}))
        return
    show(body.file)
    note(
        f"{body.tables} tables, {body.rows} rows, {size(body.size)} of SQL stored as {size(body.stored_size)} "
        f"in {where.address}"
    )


def format_progress(tracker: ProgressTracker) -> str:
    progress = tracker.read()
    percent = f" {progress.percent} %" if progress.percent is not None else ""
    return f"{progress.step}{percent}" + (f": {progress.message}" if progress.message else "")


def describe(manifest: Manifest) -> dict[str, Any]:
    body = manifest.body
    return {
        "id": body.id,
        "type": body.kind,
        "name": body.file,
        "sequence": body.sequence,
        "started": body.started,
        "finished": body.finished,
        "cluster": body.origin.cluster,
        "namespace": body.origin.namespace,
        "resource": body.resource,
        "schedule": body.schedule,
        "serverVersion": body.origin.server_version,
        "systemIdentifier": body.origin.system_identifier,
        "timeline": body.origin.timeline,
        "snapshotLsn": body.snapshot_lsn,
        "source": body.origin.source,
        "encrypted": body.encryption is not None,
        "keyId": body.encryption.slots[0]["kek"] if body.encryption else None,
        "size": body.size,
        "storedSize": body.stored_size,
        "sha256": body.object.stored_sha256,
        "manifest": manifest.key,
        "manifestSha256": manifest.sha256,
        "tables": body.tables,
        "rows": body.rows,
        "warnings": list(body.warnings),
        **({} if body.sqlite is None else {"engine": "sqlite", "sqlite": encode(body.sqlite)}),
        **({} if body.directory is None else {"directory": encode(body.directory)}),
        **({} if body.physical is None else {"physical": encode(body.physical), "suspect": body.suspect}),
    }


def cluster_store(text: str, endpoint: str | None, stop: StopFlag | None = None) -> StoreSpec:
    """Resolve a store URL to one cluster's folder: the URL itself, or the only cluster under it.

    The operator gives each cluster its own folder, but after a disaster the user may know only the bucket. Raises
    Refused (BadSpec, or BackupNotFound for no cluster or several, which it lists) and Unavailable.
    """
    spec = parse_store(text, endpoint)
    store = open_store(spec, stop)
    store.check()
    folder = only_cluster(store, "append one of them to the store URL")
    return spec.below(folder) if folder else spec
