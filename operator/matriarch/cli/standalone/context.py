"""The store, the keys and the progress of a command that works without Kubernetes."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Coroutine
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import parse_qs, unquote, urlsplit

from matriarch.cli import terminal
from matriarch.cli.options import StoreOptions, parse_rate
from matriarch.cli.standalone.transfer import Transfer
from matriarch.cli.terminal import note
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Refused
from matriarch.common.jsonclass import encode
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.throttle import Throttle
from matriarch.common.typed_time import to_rfc3339
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest
from matriarch.repository.ownership import only_cluster
from matriarch.repository.spec import AzureStore, GcsStore, LocalStore, S3Store, ServerSideEncryption, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store

T = TypeVar("T")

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


def create_directory(spec: StoreSpec, *, in_empty_parent: bool = True) -> bool:
    """Create the directory of a local store, and return whether it was created.

    A missing parent suggests a typing error or an unmounted volume, and an empty one may be a mount point. The store's
    own check then reports the missing directory.
    """
    if spec.local is not None:
        path = Path(spec.local.path)
        with contextlib.suppress(OSError):
            if in_empty_parent or any(path.parent.iterdir()) or path.parent.is_mount() or path.parent == Path.cwd():
                path.mkdir(mode=0o700)
                return True
    return False


class StoreAccess:
    """One command's use of the store in its options. `max_rate` is the value of --max-rate."""

    def __init__(self, options: StoreOptions, max_rate: str | None = None) -> None:
        assert options.store is not None
        self._key_files = options.key_file or []
        self.spec = parse_store(options.store, options.endpoint)
        self.stop, self.rate = StopFlag(), parse_rate(max_rate)
        self.tracker = ProgressTracker(throttle=Throttle(self.rate, self.stop.sleep) if self.rate else None)

    @cached_property
    def keys(self) -> tuple[Kek, ...]:
        return read_keys(self._key_files)

    @cached_property
    def cluster_spec(self) -> StoreSpec:
        """One cluster's folder: the store itself, or the only cluster under it. The first use reads the store.

        The operator gives each cluster its own folder, but after a disaster the user may know only the bucket. Raises
        Refused (BackupNotFound for no cluster or several, which it lists) and Unavailable.
        """
        folder = only_cluster(self.open_checked(), "append one of them to the store URL")
        return self.spec.below(folder) if folder else self.spec

    def open(self) -> Store:
        return open_store(self.spec, self.stop)

    def open_checked(self) -> Store:
        store = self.open()
        store.check()
        return store

    def open_cluster(self) -> Store:
        return open_store(self.cluster_spec, self.stop)

    def open_for_backup(self, *, in_empty_parent: bool = False) -> Store:
        store = self.open()
        if create_directory(self.spec, in_empty_parent=in_empty_parent):
            note(f"created the directory {store.address}")
        return store

    def transfer(self, store: Store) -> Transfer:
        return Transfer(store, self.keys, self.tracker, self.stop)

    def progress(self) -> str:
        return format_progress(self.tracker)

    def run(self, work: Coroutine[Any, Any, T], doing: str = "", *, interrupted: str = terminal.NOTHING_LEFT) -> T:
        """Run `work`, showing `doing` or else the tracker's progress. Ctrl-C also stops its threads."""
        return terminal.run(work, line=lambda: doing or self.progress(), stop=self.stop.set, interrupted=interrupted)

    def call(self, work: Callable[[], T], doing: str = "", *, interrupted: str = terminal.NOTHING_LEFT) -> T:
        """Like `run`, for a function that blocks."""
        return self.run(in_thread(work), doing, interrupted=interrupted)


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
