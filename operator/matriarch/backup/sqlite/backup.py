"""Back up a SQLite database as a file.

A private copy of the database is checked while it is compressed, encrypted and uploaded. The stored object is then read
back and compared by its SHA-256, and the manifest is written last.
"""

from __future__ import annotations

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal

import apsw

from matriarch import __version__
from matriarch.backup.sqlite import identity
from matriarch.backup.sqlite.identity_record import read_identity
from matriarch.backup.sqlite.live_copy import copy_database
from matriarch.backup.sqlite.pod_volume import undisturbed
from matriarch.backup.sqlite.scratch import Scratch, scratch_database
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask
from matriarch.repository import catalog, manifest_reader, names, ownership
from matriarch.repository.completion import Marker, complete
from matriarch.repository.crypto.format import SUITE
from matriarch.repository.crypto.keys import Dek, Kek
from matriarch.repository.manifest import FORMAT, OpenedManifest, object_context
from matriarch.repository.manifest_body import Body, Details, Encryption, Origin, SqliteFile, SqliteTable
from matriarch.repository.names import BackupName
from matriarch.repository.pipeline import CHUNK, Packer, tracked
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import PART_OF_MANY, ObjectExists, Store, clock_warnings
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.integrity import check_length, require_intact
from matriarch.sql.sqlite.reading import read_database

_OTHER_MACHINE = (
    "The store has backups of this path from another machine, and this file does not continue them. If it should have "
    "their data, run `matriarch restore --backup {backup}`. Add --target-time for its continuous backup."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupRequest:
    store: Store
    path: Path
    key: Kek | None
    task: BackupTask = field(default_factory=BackupTask)
    cluster: ClusterIdentity | None = None
    scratch: Path | None = None  # directory with free space for one copy of the database; default TMPDIR
    same_database: bool = False  # continue in the store although the file looks like another database
    is_temporary: bool = False  # The store is deleted afterwards, so the database needs no identity.
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)


def backup(request: BackupRequest) -> OpenedManifest:
    """Make the backup, or return it if `task.name` is already complete. Its warnings are in `body.warnings`.

    A damaged database raises Corrupt (DatabaseCorrupt) and is not stored, so it never displaces a good backup.
    """
    task = request.task
    store = request.store
    _check_task(request)
    name = BackupName(datetime.now(UTC), names.new_id()) if task.name is None else names.parse(task.name)
    if name is None:
        raise Refused(f"{task.name!r} is not a valid backup name.", reason=Reason.BAD_SPEC)
    request.tracker.step("Connecting")
    store.check()
    if task.name is not None and (finished := _earlier_attempt(request, name)) is not None:
        return finished
    warnings = clock_warnings(store)
    started = names.timestamp(datetime.now(UTC))
    with scratch_database(request.scratch) as copy:
        request.tracker.step("Copying")
        with _before_any_restore(request), database.translate_errors(request.path):
            tables = copy_database(request.path, copy, request.stop).tables
        request.stop.check()
        ownership.claim(store, request.cluster, ownership.sqlite_identifier(request.cluster), started, sqlite=True)
        if request.cluster is None and not request.same_database:
            warnings += _require_same_database(request, tables)
        with Marker(store, name.id) as marker:
            return _store_copy(request, name, copy, marker, started, warnings)


def _before_any_restore(request: BackupRequest) -> contextlib.AbstractContextManager[None]:
    """Make a restore wait for the copy, instead of finding the file open. The operator keeps a cluster's Jobs apart."""
    if request.cluster is not None:
        return contextlib.nullcontext()
    return undisturbed(request.path, request.stop, shared=True)


def check_preconditions(request: BackupRequest) -> None:
    """Raise the error that would refuse this backup, without copying the database."""
    _check_task(request)
    request.store.check()
    clock_warnings(request.store)

    def read_tables(source: apsw.Connection) -> list[str]:
        check_length(source, request.path)
        return database.table_names(source)

    tables = read_database(request.path, read_tables, stop=request.stop)
    ownership.check_claim(request.store, ownership.sqlite_identifier(request.cluster))
    _require_same_database(request, tables)


def _check_task(request: BackupRequest) -> None:
    task = request.task
    if task.method != "logical" or task.form != "plain" or task.databases:
        raise Refused(
            "A SQLite backup is always the whole file. Omit the method, format and databases.", reason=Reason.BAD_SPEC
        )
    if task.encryption and request.key is None:
        raise Refused("Cannot encrypt the backup because no key was given.", reason=Reason.KEY_MISSING)


def _earlier_attempt(request: BackupRequest, name: BackupName) -> OpenedManifest | None:
    attempts = catalog.read_catalog(request.store, lambda backup_id: backup_id == name.id)
    for broken in attempts.broken:
        raise broken.error
    for manifest in attempts.manifests:
        opened = manifest_reader.open_own(request.store, manifest, request.key)
        if catalog.is_complete(request.store, manifest):
            return opened
        catalog.delete_backup(request.store, manifest)
    return None


def _require_same_database(request: BackupRequest, tables: list[str]) -> list[str]:
    """Raise Refused (PrefixOwnedByAnother) if the store has only backups of other databases. Return warnings."""
    store = request.store
    candidates = identity.previous_backups(store, request.path)
    if not candidates:
        return []
    own_identity = read_identity(request.path)
    for manifest in candidates:
        if identity.has_same_path(manifest, request.path) and manifest.identity not in (None, own_identity):
            return [] if own_identity else [_OTHER_MACHINE.format(backup=manifest.body.name)]
        try:
            previous = manifest_reader.open_own(store, manifest, request.key)
        except (Refused, Corrupt):  # with another key, only the paths can be compared
            previous = catalog.load_full_manifest(store, manifest).unread()
        if identity.is_same_database(previous, request.path, tables):
            lost = {table.name for table in previous.details.sqlite_tables} - set(tables)
            if lost and not identity.has_most_tables(previous, tables):
                return [f"The database lacks most tables of the previous backup, {manifest.body.name}."]
            return []
        if identity.has_most_tables(previous, tables):  # The original is still there, so its former paths do not count.
            break
    other = candidates[0].body.sqlite
    assert other is not None
    raise Refused(
        f"{store.address} holds the backups of {other.path}, not of {request.path}. If the data was lost, run "
        "`matriarch restore` first. If this file has its data, run `matriarch backup --same-database` once, or give "
        "it a directory or prefix of its own.",
        reason=Reason.PREFIX_OWNED_BY_ANOTHER,
    )


def _inspect(copy: Scratch, path: Path, stop: StopFlag) -> tuple[Details, bool]:
    """Count the rows of the copy and check its pages. Return the details, and whether the check could run."""
    with database.translate_errors(path):
        connection = copy.open(stop)
        connection.drop_modules(None)  # check virtual tables only as pages: they may need the application's tokenizer
        checked = require_intact(connection, path, quick=True).pages_checked
        tables = tuple(SqliteTable(name=name, rows=rows) for name, rows in database.row_counts(connection).items())
    return Details(sections=(), databases=(), role_passwords=False, sqlite_tables=tables), checked


def _store_copy(
    request: BackupRequest, name: BackupName, copy: Scratch, marker: Marker, started: str, warnings: list[str]
) -> OpenedManifest:
    store = request.store
    task = request.task
    tracker = request.tracker
    dek = None
    encryption = None
    if task.encryption and request.key is not None:
        dek = Dek.generate()
        encryption = Encryption(
            suite=SUITE, dek=dek.id, slots=(manifest_reader.wrap_for_store(store, request.key, dek),)
        )
    codec: Literal["none", "gzip"] = "gzip" if task.compression else "none"
    file = name.file(compressed=task.compression, encrypted=task.encryption, sqlite=True)
    key = f"logical/{file}"
    origin = _origin(request.cluster)
    context = object_context(origin=origin, backup_id=name.id, path=key, codec=codec)
    size = os.fstat(copy.file.fileno()).st_size
    if store.size(key) is not None:  # left by an earlier attempt that wrote no manifest
        store.delete(key)

    tracker.step("Uploading", bytes_total=size)
    packer = Packer(
        store, key, codec=codec, context=context, dek=dek, encryption=encryption, estimate=size // 2, part=PART_OF_MANY
    )
    with packer, ThreadPoolExecutor(1) as pool:
        inspection = pool.submit(_inspect, copy, request.path, request.stop)
        packer.write_all(tracked(iter(lambda: copy.file.read(CHUNK), b""), tracker, request.stop))
        details, checked = inspection.result()
        try:
            stored = packer.finish()
        except ObjectExists:
            raise Unavailable(
                f"Another attempt wrote {key} at the same time; the next attempt starts over.",
                reason=Reason.STORE_UNAVAILABLE,
            ) from None

    tracker.step("Verifying", bytes_total=stored.stored_size)
    try:
        packer.read_back(store, tracker, request.stop)
    except MatriarchError:
        with contextlib.suppress(MatriarchError):
            marker.check()  # if another attempt took over, the object may be its own
            store.delete(key)
        raise

    body = Body(
        format=FORMAT,
        kind="logical",
        sequence=0,
        previous=None,
        id=name.id,
        name=str(name),
        file=file,
        started=started,
        finished="",
        resource=task.resource,
        schedule=task.schedule,
        scheduled_for=task.scheduled_for,
        origin=origin,
        snapshot_lsn="0/0",
        encryption=encryption,
        object=stored,
        tables=details.tables,
        rows=details.rows,
        warnings=(*warnings, *_warnings(details, checked=checked, encrypted=task.encryption)),
        details="",
        sqlite=SqliteFile(path=os.fsencode(request.path.resolve()).decode(errors="replace"), checked=checked),
    )
    tracker.step("Completing")
    keys = [request.key] if request.key else []
    # Assigned last: after a failed first backup on a new machine, a restore must still find the earlier ones.
    needs_identity = request.cluster is None and not request.is_temporary
    own_identity = identity.identity_for_backup(store, request.path) if needs_identity else None
    return complete(
        store, body, details, dek, marker, keys, lambda _: store.size(key) == stored.stored_size, identity=own_identity
    )


def _origin(cluster: ClusterIdentity | None) -> Origin:
    return Origin(
        namespace=cluster.namespace if cluster else None,
        cluster=cluster.name if cluster else None,
        cluster_uid=cluster.uid if cluster else None,
        instance=None,
        system_identifier=ownership.sqlite_identifier(cluster),
        timeline=1,
        source="primary",
        server_version=apsw.sqlite_lib_version(),
        tool_version=f"matriarch {__version__}",
    )


def _warnings(details: Details, *, checked: bool, encrypted: bool) -> list[str]:
    warnings = []
    if not encrypted:
        warnings.append("This backup is not encrypted: anyone with read access to the store can read the data.")
    if not details.tables:
        warnings.append("The database has no tables.")
    if not checked:
        warnings.append(
            "The database's pages were not checked, because SQLite cannot compile the check for its schema."
        )
    return warnings
