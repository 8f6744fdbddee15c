"""The Job that searches a store for earlier clusters of the same name. `decide/restore/predecessor.py` has the rules.

A restored cluster leaves a succession record in `<namespace>/<cluster>-successions/<uid>.json`, beside the folders. A
missing or damaged record cannot select a wrong folder: the next search then finds several candidates, and stops.

A Restore that names only a store uses the same rules to find the latest data within one folder.
"""

from __future__ import annotations

import contextlib
import json
import logging
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import get_args

import msgspec

from matriarch.backup.postgresql.wal_archive.idle_record import find_idle_record
from matriarch.backup.postgresql.wal_archive.listing import ArchivedFile, read_listing
from matriarch.backup.postgresql.wal_archive.names import parse_slice
from matriarch.backup.postgresql.wal_archive.restorable import base_of, end_of, read_archive
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, CoveringPosition, Route, route
from matriarch.decide.restore.predecessor import Candidate, Folder, Position, SearchResult, Succession, find_candidates
from matriarch.decide.restore.recovery_window import IdleRecord
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job, reason_of
from matriarch.jobs.shipping_spec import ShippingMethod
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn, segment_start
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.emptied import require_not_emptied
from matriarch.repository.folders import folders_of_name, summarize
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import NEIGHBORS, ManifestIndex
from matriarch.repository.manifest_reader import open_trusted, require_engine
from matriarch.repository.names import parse_timestamp, timestamp
from matriarch.repository.ownership import OWNER
from matriarch.repository.stored_backup import StoredBackup
from matriarch.repository.stores.base import ObjectExists, Store
from matriarch.repository.stores.factory import open_store

log = logging.getLogger(__name__)

# The result must fit in a termination message.
_MAX_CANDIDATES = 4
_MAX_SUPERSEDED = 16
_MAX_SKIPPED = 2
_MAX_PROBLEM = 350


@dataclass(frozen=True, slots=True)
class _Contents:
    folder: Folder
    store: Store
    index: ManifestIndex


def run(job: Job, task: PredecessorTask) -> Result:
    if task.action == "latest":
        method = _latest_method(job, task)
        return job.completed(f"The method {method} restores the latest data.", latest_method=method)
    job.store.check()
    cluster = job.spec.cluster
    names = folders_of_name(job.store, cluster.namespace, cluster.name)
    contents = {
        name: _read_folder(job, name, open_store(job.spec.required_store.below(name), job.stop)) for name in names
    }
    folders = [c.folder for c in contents.values() if cluster.uid not in c.folder.cluster_uids]
    current = contents.get(f"{cluster.namespace}/{cluster.name}-{cluster.system_identifier}")
    if current is not None and current.folder.cluster_uids - {cluster.uid}:
        folders = []  # the cluster was recreated over its volumes, and has its data
    folders = [folder for folder in folders if current is None or folder is not current.folder]
    if task.action == "record":
        return _record_succession(job, task, folders)
    return _search(job, task, folders, contents)


def _latest_method(job: Job, task: PredecessorTask) -> str:
    """Raises Refused if the latest data cannot be restored. The Restore's check reports any other problem."""
    store, folder = job.find_cluster()
    recent = ManifestIndex(store).recent()
    if not recent:
        return "litestream" if any(store.list("litestream")) else "logical"
    if recent[0].body.sqlite is not None:
        return _latest_sqlite_method(store, recent)

    contents = _read_folder(job, folder or "", store)
    backups = list(_newest_backups(contents))
    chosen = _latest_backup(job, contents, [backup.manifest for backup in backups if backup.is_good])
    if chosen is None:
        return backups[0].manifest.body.kind
    open_trusted(store, chosen, job.keys, allow_unencrypted=task.allow_unencrypted)
    advice = "Choose one with source.store.backupId in a new Restore."
    require_not_emptied(store, contents.index, chosen, job.keys, advice)
    candidate = Candidate(folder=contents.folder.name, until=_data_time(chosen))
    if lost_until := _without_bad_backups(job, contents, candidate, chosen, backups).lost_until:
        raise Refused(
            f"The writes until {lost_until} need a bad backup. The newest good one is {chosen.body.id}. {advice}",
            reason="LastBackupUnrestorable",
        )
    return chosen.body.kind


def _latest_sqlite_method(store: Store, recent: list[Manifest]) -> str:
    """A restore of changed pages also considers every backup. Litestream's files may end before the newest one."""
    if (shipped := max((entry.modified for entry in store.list("litestream")), default=None)) is not None:
        times = [parse_timestamp(manifest.body.started) for manifest in recent]
        times += [entry.modified for entry in store.list("pages")]
        if shipped > max(times):
            return "litestream"
    return "pages" if any(store.list("pages")) else "logical"


def _record_succession(job: Job, task: PredecessorTask, folders: list[Folder]) -> Result:
    uid = job.spec.cluster.uid
    positions = {folder.name: folder.position for folder in folders}
    record = msgspec.to_builtins(Succession(cluster_uid=uid, requested=task.requested, folders=positions))
    with contextlib.suppress(ObjectExists):  # written by an earlier attempt
        job.store.put(f"{_records_folder(job)}/{uid}.json", json.dumps(record).encode(), if_absent=True)
    message = "The succession is recorded."
    return Result(ok=True, task="predecessor", reason=Reason.COMPLETED, message=message, predecessor=SearchResult())


def _search(job: Job, task: PredecessorTask, folders: list[Folder], contents: dict[str, _Contents]) -> Result:
    lineage = find_candidates(folders, list(_read_records(job)), task.requested)
    best_first = sorted(lineage.candidates, key=lambda folder: (folder.has_backup, folder.last_write), reverse=True)
    shown = best_first[:_MAX_CANDIDATES]
    search_result = SearchResult(
        candidates=tuple(
            replace(_describe(job, task, contents[folder.name]), replaced=any(f.replaces(folder) for f in folders))
            for folder in shown
        ),
        superseded=tuple(str(folder.system) for folder in lineage.superseded[:_MAX_SUPERSEDED]),
        skipped=tuple(folder.name for folder in lineage.skipped[:_MAX_SKIPPED]),
        request_done=lineage.request_done,
    )
    message = f"Folders of this name: {len(folders)}. Candidates: {len(lineage.candidates)}."
    return Result(ok=True, task="predecessor", reason=Reason.COMPLETED, message=message, predecessor=search_result)


def _records_folder(job: Job) -> str:
    return f"{job.spec.cluster.namespace}/{job.spec.cluster.name}-successions"


def _read_records(job: Job) -> Iterator[Succession]:
    for entry in job.store.list(_records_folder(job)):
        try:
            yield msgspec.json.decode(job.store.get(entry.key) or b"", type=Succession)
        except (ValueError, RecursionError):
            log.warning("ignoring the damaged succession record %s", entry.key)


def _read_folder(job: Job, name: str, store: Store) -> _Contents:
    index = ManifestIndex(store)
    recent = index.recent()
    uids = _cluster_uids(index, index.keys) | {manifest.body.origin.cluster_uid for manifest in recent}
    with contextlib.suppress(ValueError, KeyError, TypeError, RecursionError):
        uids.add(json.loads(store.get(OWNER) or b"")["cluster"]["uid"])
    segment = _last_segment(store, recent)
    # Retention and key rotation also write to a folder, so only backups and WAL show when its cluster last ran.
    writes = [parse_timestamp(manifest.body.finished) for manifest in recent]
    writes += [entry.modified for entry in store.list("idle")]
    if segment is not None:
        writes.append(segment.modified)
    if recent:
        first_write = min(writes)  # It matters only for a folder without a backup.
    else:
        summary = summarize(job.store, [name])[name]
        first_write = summary.first_write
        writes = writes or [summary.last_write]
    folder = Folder(
        name=name,
        cluster_uids=frozenset(filter(None, uids)),
        has_backup=bool(index.keys),
        position=Position(manifest=max(index.keys, default=""), wal=segment.name.text if segment else ""),
        first_write=first_write,
        last_write=max(writes),
    )
    return _Contents(folder, store, index)


def _cluster_uids(index: ManifestIndex, keys: list[str]) -> set[str | None]:
    """Find by bisection which clusters made these backups. A UID never returns once its cluster was recreated."""
    ends = [manifest.body.origin.cluster_uid for manifest in index.read(keys[:1] + keys[-1:])]
    if len(keys) <= 2 or (len(ends) == 2 and ends[0] == ends[1]):
        return set(ends)
    middle = len(keys) // 2
    return _cluster_uids(index, keys[: middle + 1]) | _cluster_uids(index, keys[middle:])


def _last_segment(store: Store, recent: list[Manifest]) -> ArchivedFile | None:
    """Return the newest segment or slice."""
    for manifest in recent:
        end = end_of(manifest.body)
        # An idle cluster has not archived the segment in which the backup ended.
        if segment := read_listing(store, WalPosition(end.timeline, end.lsn - SEGMENT_SIZE)).last_wal:
            return segment
    return read_listing(store).last_wal


def _newest_backups(contents: _Contents) -> Iterator[StoredBackup]:
    """Inspect the backups of each kind, newest first, until one is good. `_require_usable` checks the key."""
    inspector = Inspector(contents.store, contents.index)
    preferred = "physical" if any(contents.store.list("physical")) else "logical"
    good_kinds = set[str]()
    for count, manifest in enumerate(contents.index.walk(), 1):
        if manifest.body.kind not in good_kinds:
            backup = inspector.inspect(manifest)
            yield backup
            if backup.is_good:
                good_kinds.add(manifest.body.kind)
        if preferred in good_kinds and count >= NEIGHBORS:
            return


def _describe(job: Job, task: PredecessorTask, contents: _Contents) -> Candidate:
    shipped = tuple(method for method in get_args(ShippingMethod) if any(contents.store.list(method)))
    candidate = Candidate(folder=contents.folder.name, until=timestamp(contents.folder.last_write), shipped=shipped)
    backups = list(_newest_backups(contents))
    bad = [backup.manifest for backup in backups if not backup.is_good]
    good = [backup.manifest for backup in backups if backup.is_good]
    if (manifest := _latest_backup(job, contents, good)) is None:
        return replace(candidate, lost_until=candidate.until if bad else "")
    body = manifest.body
    until = body.started if body.physical is None else candidate.until
    candidate = replace(candidate, until=until, method=body.kind, size=body.restored_size, major=body.origin.major)
    try:
        if task.action == "search":
            _require_usable(job, task, contents, manifest)
            candidate = _without_bad_backups(job, contents, candidate, manifest, backups)
    except (Refused, Corrupt) as error:
        problem = str(error).encode()[:_MAX_PROBLEM].decode(errors="ignore")
        return replace(candidate, reason=reason_of(error), problem=problem)
    return candidate


def _without_bad_backups(
    job: Job, contents: _Contents, candidate: Candidate, chosen: Manifest, backups: list[StoredBackup]
) -> Candidate:
    """Pin the chosen backup if a bad one might be preferred, and report the writes that only the bad ones have."""
    bad = [backup.manifest for backup in backups if not backup.is_good]
    bad = [m for m in bad if m.body.sequence > chosen.body.sequence or m.body.kind != chosen.body.kind]
    if not bad:
        return candidate
    until = _data_time(chosen)
    later = [m for m in bad if _data_end(m).lsn > _data_end(chosen).lsn]
    preferred = _latest_backup(job, contents, [*bad, chosen])
    if chosen.body.physical is None and preferred is not None and preferred.body.physical is not None:
        # The archived WAL has later writes, but no good base backup.
        return replace(candidate, backup=chosen.body.id, lost_until=timestamp(contents.folder.last_write))
    if chosen.body.physical is not None:
        archive = read_archive(contents.store, job.keys, int(chosen.body.origin.system_identifier), end_of(chosen.body))
        replay = route(base_of(chosen.body), archive, LATEST, torn=True)
        if isinstance(replay, Route):
            later = [
                m for m in later if not replay.holds(_data_end(m), archive) and not _ended_while_idle(m, replay.idle)
            ]
            until = max(until, timestamp(replay.until))
    if not later:
        return replace(candidate, backup=chosen.body.id)
    return replace(candidate, backup=chosen.body.id, until=until, lost_until=max(map(_data_time, later)))


def _data_time(manifest: Manifest) -> str:
    return manifest.body.started if manifest.body.physical is None else manifest.body.finished


def _data_end(manifest: Manifest) -> CoveringPosition:
    end = end_of(manifest.body)
    return CoveringPosition(end.timeline, end.lsn)


def _ended_while_idle(manifest: Manifest, idle: IdleRecord | None) -> bool:
    end = _data_end(manifest)
    return idle is not None and idle.covers(end.timeline, end.lsn, parse_timestamp(manifest.body.finished))


def _latest_backup(job: Job, contents: _Contents, good: list[Manifest]) -> Manifest | None:
    """Return the newest physical backup, unless a logical one has data from beyond it and the archived WAL."""
    physical = next((manifest for manifest in good if manifest.body.kind == "physical"), None)
    logical = next((manifest for manifest in good if manifest.body.kind == "logical"), None)
    if physical is None or physical.body.physical is None or logical is None:
        return physical or logical
    last_wal = contents.folder.position.wal
    if (name := parse_slice(last_wal)) is not None:
        if parse_timestamp(logical.body.started) <= name.part.until:
            return physical
        archive_end = name.part.end
    else:
        archive_end = segment_start(last_wal) + SEGMENT_SIZE if last_wal else 0
    wal_end = max(parse_lsn(physical.body.physical.stop_lsn), archive_end)
    end = _data_end(logical)
    if end.lsn <= wal_end:
        return physical
    idle = find_idle_record(contents.store, job.keys, int(physical.body.origin.system_identifier))
    return physical if idle and idle.continues(end.timeline, wal_end) and _ended_while_idle(logical, idle) else logical


def _require_usable(job: Job, task: PredecessorTask, contents: _Contents, manifest: Manifest) -> None:
    for broken in contents.index.broken:
        if broken.key > manifest.key:  # it may describe later data
            raise broken.error
    try:
        opened = open_trusted(contents.store, manifest, job.keys, allow_unencrypted=False)
    except Refused as error:
        if error.reason not in (Reason.WRONG_KEY, Reason.KEY_MISSING):
            raise
        key_location = f"the Secret {task.key_secret}" if task.key_secret else "spec.backup.encryption.keySecret"
        raise Refused(f"put its encryption key in {key_location}. {error}", reason=error.reason) from None
    if opened.dek is None and task.key_secret is not None:
        raise Refused("it is not encrypted, but spec.backup asks for encryption.", reason=Reason.UNENCRYPTED)
    require_engine(opened, sqlite=False)
    advice = "Delete this DatabaseCluster, and create a Restore with source.store.backupId."
    require_not_emptied(contents.store, contents.index, manifest, job.keys, advice)
    databases = [database.name for database in opened.details.databases]
    # A physical backup lists only its largest databases.
    if opened.body.physical is None and databases and task.database not in databases:
        raise Refused(
            f"it has no database {task.database}. Delete this DatabaseCluster, and create it with "
            f"spec.bootstrap.database set to one of: {', '.join(databases)}.",
            reason=Reason.BAD_SPEC,
        )
