"""Run a physical backup, from the initial checks to writing the manifest.

    Connecting  Check the key, store and server. Reserve WAL on the server and start backup mode.
    Reading     Read every file into packs, in several threads. Meanwhile, store each WAL segment that completes.
    Completing  Read pg_control and end backup mode. Store the remaining WAL, the map, and finally the manifest.

A backup that is killed before the end has no manifest. The server cleans up when the session ends, and the sweep
deletes the leftover objects.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from typing import Literal

from matriarch.backup.postgresql.basebackup.access import open_data_directory
from matriarch.backup.postgresql.basebackup.delta import (
    Delta,
    ParentFile,
    balanced_pack_size,
    find_unchanged,
    plan_relation_delta,
    split_into_packs,
)
from matriarch.backup.postgresql.basebackup.exclude import CONTROL, is_logged
from matriarch.backup.postgresql.basebackup.file_map import INCREMENTAL, VERSION, Directory, File, FileMap, Piece
from matriarch.backup.postgresql.basebackup.files.base import DataDirectory
from matriarch.backup.postgresql.basebackup.objects import Sealing, folder
from matriarch.backup.postgresql.basebackup.pack_plan import DataFile, packs
from matriarch.backup.postgresql.basebackup.pack_reader import order
from matriarch.backup.postgresql.basebackup.packing import PackedFiles, PackWorkers
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE
from matriarch.backup.postgresql.basebackup.parent import ParentBackup, find_base, full_backup_needed, summaries_before
from matriarch.backup.postgresql.basebackup.postmaster import Postmaster
from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest
from matriarch.backup.postgresql.basebackup.session import BackupStart, begin, end, read_control
from matriarch.backup.postgresql.basebackup.slot import BackupSlot
from matriarch.backup.postgresql.basebackup.wal_copy import WalCopier
from matriarch.backup.postgresql.basebackup.walk import Tree, walk
from matriarch.backup.postgresql.databases import describe_largest
from matriarch.backup.postgresql.origin import origin_of, require_system
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import format_lsn
from matriarch.repository import catalog, lineage, manifest_reader, names, ownership
from matriarch.repository.completion import Marker, complete, discard
from matriarch.repository.crypto.format import SUITE
from matriarch.repository.crypto.keys import Dek
from matriarch.repository.manifest import FORMAT, Manifest, OpenedManifest
from matriarch.repository.manifest_body import Body, DataObject, Details, Encryption, Lineage, Physical
from matriarch.repository.manifest_reader import wrap_for_store
from matriarch.repository.names import BackupName
from matriarch.repository.pipeline import is_whole
from matriarch.repository.stores.base import Store, clock_warnings
from matriarch.sql.server import ServerFacts, Session, not_the_primary

_MAX_LISTED_PAGES = 10  # Number of bad pages that the manifest's warnings name. The map lists all of them.


@dataclass(frozen=True, slots=True)
class _Plan:
    """What to read: the `whole` files and the pages in `deltas`. The files in `same` are inherited unchanged."""

    whole: tuple[DataFile, ...]
    deltas: tuple[Delta, ...] = ()
    same: Mapping[str, tuple[DataFile, ParentFile]] = field(default_factory=dict)

    @property
    def size(self) -> int:
        return sum(f.size for f in self.whole) + sum(len(d.pages) * PAGE for d in self.deltas)


async def backup(request: PhysicalBackupRequest) -> OpenedManifest:
    """Make the backup and return its manifest, which includes any warnings. Raises MatriarchError."""
    if (completed := await asyncio.to_thread(_find_completed_attempt, request)) is not None:
        return completed
    chosen = request.chosen
    name = names.attempt_of(chosen) if chosen else BackupName(datetime.now(UTC), names.new_id())
    try:
        try:
            return await _backup(request, name)
        except OSError as error:
            location = error.filename or request.pgdata or request.server.address
            raise Unavailable(
                f"Cannot read the server's files: {error.strerror} ({location}).",
                reason=Reason.SOURCE_UNAVAILABLE,
            ) from error
    except BaseException:
        # Delete this attempt's objects now. If the process is killed instead, the sweep deletes them.
        with contextlib.suppress(MatriarchError):
            await asyncio.shield(in_thread(lambda: discard(request.store, name.id, folder(name.id))))
        raise


def _find_completed_attempt(request: PhysicalBackupRequest) -> OpenedManifest | None:
    """Return the manifest of an earlier attempt that completed and still has all its objects, or None."""
    chosen = request.chosen
    store = request.store
    if chosen is None:
        return None
    store.check()
    for manifest in catalog.read_catalog(store, lambda backup: backup.startswith(chosen.id)).manifests:
        if manifest.body.kind == "physical" and names.is_attempt_of(manifest.name, chosen):
            opened = manifest_reader.open_own(store, manifest, request.key)
            if _all_objects_exist(store, opened.body):
                return opened
    return None


async def _backup(request: PhysicalBackupRequest, name: BackupName) -> OpenedManifest:
    if request.encryption and request.key is None:
        raise Refused(
            "Cannot encrypt the backup because no key was given; set BACKUP_ENCRYPTION_KEY or give a key file.",
            reason=Reason.KEY_MISSING,
        )
    request.tracker.step("Connecting")
    await asyncio.to_thread(request.store.check)
    clock_skew_warnings = await asyncio.to_thread(clock_warnings, request.store)
    started = names.timestamp(name.started)
    postmaster = Postmaster(request.server)
    async with (
        postmaster.session() as session,
        open_data_directory(request, postmaster, session) as pgdata,
        contextlib.aclosing(BackupSlot(postmaster, request.slot_timeout)) as slot,
    ):
        report_wait = partial(request.tracker.step, "Waiting for a checkpoint of the new timeline")
        begun = await begin(session, pgdata, str(name), slot.reserve, report_wait)
        await slot.advance(begun.start_lsn)
        if request.primary_only and begun.facts.role == "standby":
            raise not_the_primary(request.server.address)
        require_system(request.cluster, begun.facts)
        await asyncio.to_thread(ownership.claim, request.store, request.cluster, begun.facts.system_identifier, started)
        sealing = await asyncio.to_thread(_sealing, request, name, begun.facts)
        base, ancestry = await _choose_parent(request, pgdata, session, begun)
        async with Marker(request.store, name.id, base.parent.body.id if base else None) as marker:
            if base is not None and not await asyncio.to_thread(lineage.is_parent_intact, request.store, base.parent):
                ancestry = Lineage(type="full", because=f"{base.parent.body.id} is being deleted.")
                base = None
            if base is None and request.incremental_only:
                raise full_backup_needed(ancestry)
            workers = PackWorkers(request, pgdata, sealing, begun, session.is_closed)
            wal = WalCopier(pgdata, begun, slot, workers, request.workers)
            async with wal.following():
                tree = await in_thread(lambda: walk(pgdata, request.stop.check))
                plan = await in_thread(lambda: _plan(request, pgdata, tree, base, begun.segment_blocks))
                request.tracker.step("Reading", bytes_total=plan.size)
                packed_files = await in_thread(lambda: workers.read(packs(plan.whole)))
                pack_size = balanced_pack_size(plan.deltas, request.workers)
                packed_pages = await in_thread(lambda: workers.read(split_into_packs(plan.deltas, pack_size)))
            request.tracker.step("Completing")
            # A standby's pg_control holds the minimum recovery point. Read it after all pages and before backup mode
            # ends.
            control = await asyncio.to_thread(read_control, pgdata)
            ended = await end(session, begun, pgdata)
            wal_files = await wal.finish(ended.stop_lsn)
            databases = await describe_largest(session, begun.facts, format_lsn(ended.stop_lsn))
            summaries = await summaries_before(session, begun, pgdata)
            packed_control = await in_thread(
                lambda: workers.write({CONTROL: control, "backup_label": ended.label.encode()})
            )
            contents = _contents(
                name, tree, plan, (packed_files, packed_pages, *wal.stored, packed_control), ended.stop_lsn
            )
            if ancestry is not None:
                ancestry = replace(ancestry, whole_size=contents.whole_size)
            stored_map = await in_thread(lambda: workers.write_map(contents))
            packed_data = (packed_files, packed_pages)
            body = _body(
                request,
                name,
                started,
                begun,
                sealing,
                contents,
                stored_map,
                packed_data,
                ended.stop_lsn,
                wal_files,
                ancestry,
            )
            body = _add_warnings(body, [*clock_skew_warnings, *tree.skipped[:_MAX_LISTED_PAGES]], contents)
            details = Details(sections=(), databases=databases, role_passwords=True)
            return await in_thread(
                lambda: complete(
                    request.store,
                    body,
                    details,
                    sealing.dek,
                    marker,
                    [request.key] if request.key else [],
                    lambda final_body: (
                        _all_objects_exist(request.store, final_body) and _has_parent(request.store, base)
                    ),
                    next_xid=ended.next_xid,
                    architecture=begun.architecture,
                    summaries=summaries,
                )
            )


async def _choose_parent(
    request: PhysicalBackupRequest, pgdata: DataDirectory, session: Session, begun: BackupStart
) -> tuple[ParentBackup | None, Lineage | None]:
    """Return the parent of an incremental backup, if there is one, and the lineage for the manifest."""
    if request.max_increments is None:
        return None, None
    request.tracker.step("Connecting")
    request.tracker.note = "waiting for WAL summaries"
    parent = await find_base(
        session,
        begun,
        store=request.store,
        key=request.key if request.encryption else None,
        pgdata=pgdata,
        max_increments=request.max_increments,
        stop=request.stop,
    )
    if isinstance(parent, ParentBackup):
        return parent, parent.lineage
    return None, Lineage(type="full", because=parent.because)


def _has_parent(store: Store, base: ParentBackup | None) -> bool:
    return base is None or lineage.is_parent_intact(store, base.parent)


def _plan(
    request: PhysicalBackupRequest, pgdata: DataDirectory, tree: Tree, base: ParentBackup | None, segment_blocks: int
) -> _Plan:
    files = sorted(tree.files, key=order)
    if base is None:
        return _Plan(tuple(files))
    deltas: dict[str, Delta] = {}
    for file in files:
        if delta := plan_relation_delta(file, base.files, base.changes, segment_blocks):
            deltas[delta.file.path] = delta
    without_delta = {file.path: file for file in files if file.path not in deltas}
    not_logged = [file for file in without_delta.values() if not is_logged(file.path)]
    unchanged = find_unchanged(pgdata, not_logged, base.files, request.stop.check)
    return _Plan(
        whole=tuple(file for file in without_delta.values() if file.path not in unchanged),
        deltas=tuple(deltas.values()),
        same={path: (without_delta[path], in_parent) for path, in_parent in unchanged.items()},
    )


def _sealing(request: PhysicalBackupRequest, name: BackupName, facts: ServerFacts) -> Sealing:
    dek = Dek.generate() if request.encryption else None
    encryption = None
    if dek is not None:
        assert request.key is not None
        encryption = Encryption(suite=SUITE, dek=dek.id, slots=(wrap_for_store(request.store, request.key, dek),))
    origin = origin_of(request.cluster, facts)
    return Sealing(backup_id=name.id, origin=origin, dek=dek, encryption=encryption)


def _contents(name: BackupName, tree: Tree, plan: _Plan, rounds: Iterable[PackedFiles], stop_lsn: int) -> FileMap:
    rounds = tuple(rounds)
    stored = {number: pack for packed in rounds for number, pack in packed.packs.items()}
    return FileMap(
        version=INCREMENTAL if plan.deltas or plan.same else VERSION,
        backup=name.id,
        directories=tuple(Directory(path=folder.path, mode=folder.mode) for folder in tree.folders),
        files=_file_entries(plan, rounds),
        packs=tuple(stored[number] for number in range(len(stored))),
        bad_pages=_bad_pages(rounds, stop_lsn),
    )


def _file_entries(plan: _Plan, rounds: Iterable[PackedFiles]) -> tuple[File, ...]:
    """Describe each file by its stored pieces and by what it inherits from the parent backup."""
    pieces: dict[str, list[Piece]] = {}
    files: dict[str, DataFile] = {}
    for packed in rounds:
        for part in packed.parts:
            files[part.file.path] = part.file
            if part.piece.size:
                pieces.setdefault(part.file.path, []).append(part.piece)
    deltas = {delta.file.path: delta for delta in plan.deltas}
    # Files with no pages to read were never opened. If one was dropped in the meantime, replay drops it again.
    files |= {path: delta.file for path, delta in deltas.items() if not len(delta.pages)}
    files |= {path: file for path, (file, _) in plan.same.items()}

    entries = []
    for path in sorted(files):
        file = files[path]
        stored = tuple(sorted(pieces.get(path, ()), key=lambda piece: piece.offset))
        entry = File(path=path, size=stored[-1].end if stored else 0, mtime=file.mtime, mode=file.mode, pieces=stored)
        if path in deltas:
            # Use the size from the directory walk. If the file was truncated since, replay truncates it again.
            entry = replace(entry, size=file.size, inherits=deltas[path].inherits)
        elif path in plan.same:
            _, in_parent = plan.same[path]
            entry = replace(entry, size=file.size, inherits=file.size, sha256=in_parent.sha256)
        entries.append(entry)
    return tuple(entries)


def _bad_pages(rounds: Iterable[PackedFiles], stop_lsn: int) -> tuple[str, ...]:
    bad: list[str] = []
    for packed in rounds:
        for findings in packed.findings:
            bad += findings.bad
            # Only pages written during the backup are exempt from the checksum. An LSN after its end means corruption.
            if findings.newest > stop_lsn:
                lsn = format_lsn(findings.newest)
                bad.append(f"near {findings.newest_in}: a page has LSN {lsn}, which is after the end of the backup")
    return tuple(sorted(bad))


def _body(
    request: PhysicalBackupRequest,
    name: BackupName,
    started: str,
    begun: BackupStart,
    sealing: Sealing,
    contents: FileMap,
    stored_map: DataObject,
    packed_data: tuple[PackedFiles, ...],
    stop_lsn: int,
    wal_files: tuple[str, ...],
    ancestry: Lineage | None,
) -> Body:
    checked = sum(findings.pages for packed in packed_data for findings in packed.findings)
    physical = Physical(
        start_lsn=format_lsn(begun.start_lsn),
        stop_lsn=format_lsn(stop_lsn),
        timeline=begun.facts.timeline,
        wal=wal_files,
        wal_segment_size=begun.segment_size,
        files=len(contents.files),
        size=contents.size,
        packs=len(contents.packs),
        stored_size=sum(p.stored_size for p in contents.packs),
        pages=_checksum_verdict(contents, begun),
        pages_checked=checked,
        bad_pages=len(contents.bad_pages),
        zstd_level=request.level,
        lineage=ancestry,
    )
    return Body(
        format=FORMAT,
        kind="physical",
        sequence=0,
        previous=None,
        id=name.id,
        name=str(name),
        file=str(name),
        started=started,
        finished="",
        resource=request.resource,
        schedule=request.schedule,
        scheduled_for=request.scheduled_for,
        origin=sealing.origin,
        snapshot_lsn=physical.stop_lsn,
        encryption=sealing.encryption,
        object=stored_map,
        tables=0,
        rows=0,
        warnings=(),
        details="",
        physical=physical,
    )


def _checksum_verdict(contents: FileMap, begun: BackupStart) -> Literal["suspect", "passed", "off"]:
    if contents.bad_pages:
        return "suspect"
    return "passed" if begun.checksums else "off"


def _add_warnings(body: Body, warnings: list[str], contents: FileMap) -> Body:
    if body.encryption is None:
        warnings.append("This backup is not encrypted: anyone with read access to the store can read the data.")
    if body.physical is not None and body.physical.pages == "off":
        warnings.append("Data checksums are disabled on the server, so its pages were not checked for corruption.")
    if contents.bad_pages:
        examples = "; ".join(contents.bad_pages[:_MAX_LISTED_PAGES])
        warnings.append(
            f"Suspect: {len(contents.bad_pages)} pages failed checksum verification ({examples}). The backup is "
            "kept but does not count as a good backup; check the server's disk."
        )
    return replace(body, warnings=tuple(warnings))


def _all_objects_exist(store: Store, body: Body) -> bool:
    return catalog.is_complete(store, Manifest(body, "")) and is_whole(store, body.object)
