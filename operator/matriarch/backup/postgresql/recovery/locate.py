"""Find what a Restore of a multi-primary or sharded cluster needs in a store: a restore point, a spec and backups.

Release 0.3 stored no records. Its restore points are derived from the names of the members' Backups.
"""

from __future__ import annotations

import contextlib
import math
import re
import time
from dataclasses import replace
from datetime import datetime, timedelta
from typing import NamedTuple

import msgspec

from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.point_records import RecordName, list_records, stream_records
from matriarch.backup.postgresql.wal_archive.restorable import ArchiveReader, end_of, require_route
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, CoveringPosition, Route, Target
from matriarch.decide.topology.members import COORDINATOR
from matriarch.jobs.locate_spec import PAGE, Located, LocateTask, MemberPosition, PointRecord, pack
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.postgres.lsn import parse_lsn
from matriarch.repository.catalog import read_catalog
from matriarch.repository.folders import folders_of_name
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.names import timestamp
from matriarch.repository.stores.factory import open_store

WRITERS = ("w1", "w2", "w3")
MAX_FALLBACK = timedelta(minutes=2)
"""A failover can abandon the newest point. A point older than this is restored only if the user names it."""
_JOIN_ARCHIVED = timedelta(seconds=5)
"""A writer's archive that ends sooner after the record may end before that writer had finished joining."""
_FALLBACK_DISTANCES = tuple(round(1.3**n) for n in range(60))
"""The restore points to try, counted from the newest: each recent one, then ever fewer among millions of older ones."""
_MAX_LISTED_FOLDERS = 4
_FIRST_MEMBER_SUFFIX = r"-(?P<member>co|w\d)-(?P<system>\d+)"  # of a folder
_ATTEMPT_SUFFIX = r"(-\d\d?)?"  # A repeated attempt added a number to the restore point's name.


class MemberFolder:
    """One member's backups, WAL and records."""

    def __init__(self, job: Job, member: str, system: str) -> None:
        self._job = job
        self.member = member
        self.system = system
        self.path = f"{job.spec.cluster.namespace}/{job.spec.cluster.name}-{member}-{system}"
        self.store = open_store(job.spec.required_store.below(self.path), job.stop)
        self._archive = ArchiveReader(self.store, job.keys, int(system))

    def records_since_backup(self) -> list[RecordName]:
        newest = next(ManifestIndex(self.store).walk(), None)
        since = datetime.fromisoformat(newest.body.started) if newest else None
        return [name for _, name in stream_records(self.store, since)]

    def read_record(self, name: RecordName) -> PointRecord:
        keyring = Keyring(self._job.keys, time.time)
        data = WalRepository(self.store, keyring, system=int(self.system), cluster=self._job.spec.cluster).get(name)
        try:
            return msgspec.json.decode(data or b"", type=PointRecord)
        except ValueError as error:
            raise Corrupt(f"The record {name} cannot be read: {error}.", reason=Reason.OBJECT_CORRUPT) from error

    def plan(self, before: Target, target: Target, position: MemberPosition | None = None) -> tuple[str, Route]:
        """Return a source for `Located` that ended by `before`, and its route. Raises Refused unless it has one."""
        try:
            body = choose_backup(self.store, self._job.keys, before, self._archive.since)[0].body
            archive = self._archive.since(end_of(body))
            route = require_route(archive, body, target, torn=True)
        except Refused as error:
            raise Refused(f"{self.path}: {error}", reason=error.reason) from error
        written = (
            CoveringPosition(position.timeline, parse_lsn(position.end)) if position and position.timeline else None
        )
        if written is not None and not route.holds(written, archive):
            lacks = route.lacks or "the WAL of the restore point"
            raise Refused(f"The archive in {self.path} lacks {lacks}.", reason=Reason.WAL_MISSING)
        return f"{self.member} {self.system} {body.id}", route


def run(job: Job, task: LocateTask) -> Result:
    job.store.check()
    if task.shard is not None:
        source, route = MemberFolder(job, task.shard.name, task.shard.system).plan(LATEST, LATEST, task.shard)
        located = Located(sources=(source,), time=timestamp(route.until))
    else:
        located = _locate_cluster(job, task)
    return Result(ok=True, task="locate", reason=Reason.COMPLETED, message="The backups were found.", located=located)


def _locate_cluster(job: Job, task: LocateTask) -> Located:
    first = _first_member(job, task)
    if recent := _matching(first.records_since_backup(), task):
        with contextlib.suppress(Refused, Corrupt):  # The error should name an earlier point that is complete.
            return _locate_among(job, first, recent, task)
    return _locate_among(job, first, list(list_records(first.store).values()), task)


def _matching(recorded: list[RecordName], task: LocateTask) -> list[RecordName]:
    until = datetime.fromisoformat(task.time) if task.time else None
    return [n for n in recorded if task.name in (None, n.point) and (until is None or n.created <= until)]


def _locate_among(job: Job, first: MemberFolder, recorded: list[RecordName], task: LocateTask) -> Located:
    names = _matching(recorded, task)
    if task.page and names:
        return _describe(first, first.read_record(names[-1]), task.page)
    if first.member != COORDINATOR:
        if task.name is not None:
            raise Refused("Writers have no common restore point: name a time instead.", reason=Reason.BAD_SPEC)
        if not recorded:
            return _locate_writer(job, first, None, task)
        closest = names[-1] if names else recorded[0]
        return _locate_writer(job, first, first.read_record(closest), task)
    if names:
        return _locate_point(job, first, names)
    if task.time:
        oldest = f" The oldest is of {timestamp(recorded[0].created)}." if recorded else ""
        raise Refused(f"No restore point is recorded before {task.time}.{oldest}", reason=Reason.TARGET_TOO_EARLY)
    return _locate_unrecorded(job, first, task)


def _folders(job: Job, member: str) -> list[MemberFolder]:
    found = folders_of_name(job.store, job.spec.cluster.namespace, f"{job.spec.cluster.name}-{member}")
    folders = (MemberFolder(job, member, path.rpartition("-")[2]) for path in found)
    return [folder for folder in folders if any(folder.store.list("manifests"))]


def _folders_of_first_writer(job: Job) -> list[MemberFolder]:
    for name in WRITERS:
        if folders := _folders(job, name):
            return folders
    return []


def _path_with_last_backup(folder: MemberFolder) -> str:
    end = max((manifest.body.finished for manifest in ManifestIndex(folder.store).recent()), default="?")
    return f"{folder.path} (last backup {end})"


def _first_member(job: Job, task: LocateTask) -> MemberFolder:
    """Return the folder of the coordinator or of a writer. The newest of several could be an empty successor."""
    parent = f"{job.spec.cluster.namespace}/{job.spec.cluster.name}"
    if task.folder:
        if match := re.fullmatch(re.escape(parent) + _FIRST_MEMBER_SUFFIX, task.folder):
            return MemberFolder(job, match["member"], match["system"])
        raise Refused(f"{task.folder} is not the folder of {parent}'s coordinator or writer.", reason=Reason.BAD_SPEC)
    writers = _folders_of_first_writer(job)
    folders = [*_folders(job, COORDINATOR), *writers]
    if not folders:
        raise Refused(
            f"{job.store.address} has no backup of a multi-primary or sharded cluster {parent}. Set "
            "source.store.parent to its former namespace and name.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    if len(folders) > 1:
        listed = ", ".join(_path_with_last_backup(folder) for folder in folders[-_MAX_LISTED_FOLDERS:])
        raise Refused(
            f"{len(folders)} clusters were named {parent}. Also set source.store.cluster to one of: {listed}.",
            reason=Reason.BACKUP_AMBIGUOUS,
        )
    return folders[0]


def _describe(folder: MemberFolder, record: PointRecord, page: int = 0) -> Located:
    packed = pack(record.spec)
    text = packed[page * PAGE : (page + 1) * PAGE]
    pages = math.ceil(len(packed) / PAGE)
    return Located(folder=folder.path, name=record.name, time=record.created, spec=text, pages=pages)


def _locate_point(job: Job, coordinator: MemberFolder, names: list[RecordName]) -> Located:
    """Return the last of these points. If it cannot be restored, look for one that can, at growing distances."""
    folders = {(COORDINATOR, coordinator.system): coordinator}
    errors: list[Refused | Corrupt] = []

    def source(position: MemberPosition, point: str) -> str:
        if (key := (position.name, position.system)) not in folders:
            folders[key] = MemberFolder(job, *key)
        return folders[key].plan(Target("lsn", position.start), Target("name", point), position)[0]

    for distance in sorted({min(distance, len(names)) for distance in _FALLBACK_DISTANCES}):
        name = names[-distance]
        try:
            record = coordinator.read_record(name)
            sources = tuple(source(position, record.name) for position in record.members)
        except (Refused, Corrupt) as error:
            errors.append(error)
            continue
        if names[-1].created - name.created <= MAX_FALLBACK:
            return replace(_describe(coordinator, record), sources=sources)
        raise Refused(
            f"{errors[0]} The earlier restore point of {record.created} is complete. To accept the loss of later "
            f"writes, set recoveryTarget.name to {record.name}.",
            reason=errors[0].reason,
        )
    raise errors[0]


def _locate_writer(job: Job, first: MemberFolder, record: PointRecord | None, task: LocateTask) -> Located:
    """Choose the writer whose archive ends last. Without a record, other writers are not known to have had the data."""
    target = Target("time", task.time) if task.time else LATEST
    others = [m for m in record.members if m.name != first.member] if record else []
    active_from = datetime.fromisoformat(record.created) + _JOIN_ARCHIVED if record else None
    candidates = []
    errors = []
    for folder in (first, *(MemberFolder(job, m.name, m.system) for m in others)):
        try:
            source, route = folder.plan(target, target)
        except (Refused, Corrupt) as error:
            errors.append(error)
            continue
        end = datetime.fromisoformat(task.time) if task.time else route.until
        if folder is first or (active_from is not None and end >= active_from):
            candidates.append((end, source, folder))
    if not candidates:
        raise errors[0]
    end, source, folder = max(candidates, key=lambda candidate: candidate[0])
    if not task.time and (later := list(list_records(folder.store).values())):
        located = _describe(folder, folder.read_record(later[-1]))  # the first writer may have been down for long
    else:
        located = _describe(first, record) if record else Located()
    return replace(located, sources=(source,), time=timestamp(end))


def _locate_unrecorded(job: Job, coordinator: MemberFolder, task: LocateTask) -> Located:
    if task.shards is None:
        raise Refused(
            f"{coordinator.path} has no record of {task.name or 'a restore point'}. For a backup of release 0.3, set "
            "target.overrides.replication to that of the lost cluster, with its engine and number of shards.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    shards = [_backups_of_shard(job, number) for number in range(1, task.shards + 1)]
    next_shard = _backups_of_shard(job, task.shards + 1)
    newest_first = sorted(_parts(coordinator).items(), key=lambda item: item[1], reverse=True)
    for point, backup in newest_first:
        is_requested = task.name is None or re.fullmatch(re.escape(point) + _ATTEMPT_SUFFIX, task.name)
        if not is_requested or any(point not in shard for shard in shards):
            continue
        if task.name is None and point in next_shard:
            raise Refused(
                f"Backup {point} has more than {task.shards} shards: correct target.overrides.replication. If that "
                f"shard was removed during the Backup, set recoveryTarget.name to {point}.",
                reason=Reason.BAD_SPEC,
            )
        sources = [_nearest(shard[point], backup.finished).source for shard in shards]
        return Located(name=task.name or point, time=timestamp(backup.finished), sources=(backup.source, *sources))
    raise Refused(
        f"{coordinator.path} has no restore point {task.name or 'at all'} with backups of {task.shards} shards.",
        reason=Reason.BACKUP_NOT_FOUND,
    )


class _MemberBackup(NamedTuple):
    finished: datetime
    source: str


def _backups_of_shard(job: Job, number: int) -> dict[str, list[_MemberBackup]]:
    """Return a shard's backups by the name of the parent's Backup. An earlier cluster may have used the same names."""
    backups: dict[str, list[_MemberBackup]] = {}
    for folder in _folders(job, f"s{number}"):
        for name, backup in _parts(folder).items():
            backups.setdefault(name, []).append(backup)
    return backups


def _nearest(backups: list[_MemberBackup], finished: datetime) -> _MemberBackup:
    return min(backups, key=lambda backup: (abs(backup.finished - finished), backup.source))


def _parts(folder: MemberFolder) -> dict[str, _MemberBackup]:
    """Return the end and the source of a member's backups, by the name of the parent's Backup."""
    # `nightly-s1-20250101020000` is a part of `nightly-20250101020000`. Only scheduled Backups have the time.
    part_name = re.compile(rf"(?P<stem>.+)-{folder.member}(?P<time>(?:-\d{{14}})?)")
    parts = {}
    for body in sorted((m.body for m in read_catalog(folder.store).manifests), key=lambda body: body.sequence):
        match = part_name.fullmatch(body.resource or "")
        if match and body.physical is not None:
            source = f"{folder.member} {folder.system} {body.id}"
            parts[match["stem"] + match["time"]] = _MemberBackup(datetime.fromisoformat(body.finished), source)
    return parts
