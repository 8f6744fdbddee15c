"""Decide which folder of a store a new cluster continues.

Every database system has its own folder, `<namespace>/<cluster>-<system identifier>`. A physical restore, a major
upgrade and a recreated cluster each start a new one, so one name can have many. The newest is not always the right one:
it may belong to a cluster that started empty by accident. A folder is therefore ruled out only by evidence that another
one continues it.

A Job applies `find_candidates` to each store, and the controller applies `choose` to the results. The field names of
`Succession`, `Candidate` and `SearchResult` are JSON keys.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Literal

from matriarch.common.progress import size
from matriarch.common.records import Record
from matriarch.decide.verdict import Verdict

Method = Literal["logical", "physical"]

SHORT_LIVED = timedelta(hours=1)
"""A restored cluster that was lost within this time, before its first backup, is skipped with a warning."""


class Position(Record, kw_only=True):
    """The keys of a folder's last manifest and last segment or slice. Unlike times, they survive a copy."""

    manifest: str = ""
    wal: str = ""

    def is_past(self, other: Position) -> bool:
        return self.manifest > other.manifest or self.wal > other.wal


class Succession(Record, kw_only=True):
    """The record that a cluster was restored from the store, with the folders that existed at that time."""

    cluster_uid: str
    requested: str | None
    folders: dict[str, Position]


@dataclass(frozen=True, slots=True, kw_only=True)
class Folder:
    name: str
    cluster_uids: frozenset[str]
    """The DatabaseClusters that wrote to it."""
    has_backup: bool
    position: Position
    first_write: datetime
    last_write: datetime

    @property
    def system(self) -> int:
        """The system identifier, whose leading bits are its creation time."""
        return int(self.name.rpartition("-")[2])

    def replaces(self, other: Folder) -> bool:
        """Return whether a cluster moved from `other` to this folder, by an in-place restore or a major upgrade."""
        is_later = self.system > other.system and self.last_write >= other.last_write
        return is_later and bool(self.cluster_uids & other.cluster_uids)


class Candidate(Record, kw_only=True):
    """A folder that no other folder is known to continue."""

    folder: str
    until: str
    """The time of the latest data, in RFC 3339 and UTC."""
    method: Method | None = None
    """The kind of restore that reaches the latest data. None if there is no good backup."""
    size: int = 0
    major: int = 0
    reason: str = ""
    problem: str = ""
    """Why the backup cannot be used, such as a wrong key."""
    replaced: bool = False
    """Its cluster moved to another folder, so this one may end with the very data that a restore discarded."""
    backup: str = ""
    """The ID of the backup to restore, if a newer one is bad."""
    lost_until: str = ""
    """The time of later data that cannot be restored, because it needs a bad backup."""
    shipped: tuple[str, ...] = ()
    """The methods by which a SQLite cluster shipped changes to the folder."""

    def __str__(self) -> str:
        until = datetime.fromisoformat(self.until).astimezone(UTC)
        content = size(self.size) if self.method else "no good backup"
        suffix = ", then replaced by an in-place restore or a major upgrade" if self.replaced else ""
        if self.shipped:
            suffix += ", and the changes that were shipped after that"
        if self.lost_until and self.method:
            suffix += f"; the later writes until {self.lost_until} need a bad backup"
        return f"{self.folder} ({content}, written until {until:%Y-%m-%d %H:%M:%S} UTC{suffix})"


class SearchResult(Record, kw_only=True):
    candidates: tuple[Candidate, ...] = ()
    superseded: tuple[str, ...] = ()
    """The system identifiers of the folders that a candidate continues."""
    skipped: tuple[str, ...] = ()
    """The folders of short-lived successors."""
    request_done: bool = False
    """Whether `fromFolder` was carried out by an earlier cluster, whose own backups now count."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Lineage:
    """The folders of one store by their role, each list with the newest first."""

    candidates: list[Folder]
    superseded: list[Folder]
    skipped: list[Folder]
    request_done: bool


def find_candidates(folders: Sequence[Folder], records: Sequence[Succession], requested: str | None) -> Lineage:
    folders = sorted(folders, key=lambda folder: folder.system, reverse=True)
    backed_up_uids: set[str] = set()
    for folder in folders:
        if folder.has_backup:
            backed_up_uids |= folder.cluster_uids
    effective = [record for record in records if record.cluster_uid in backed_up_uids]
    restored_without_backup = {record.cluster_uid for record in records} - backed_up_uids

    superseded = []
    skipped = []
    candidates = []
    for folder in folders:
        if _is_superseded(folder, folders, effective):
            superseded.append(folder)
        elif folder.cluster_uids & restored_without_backup and _was_lost_early(folder):
            skipped.append(folder)
        else:
            candidates.append(folder)

    # The field stays in Git. Obeying it again after the next disaster would discard everything written since.
    request_done = requested is not None and any(record.requested == requested for record in effective)
    named = [folder for folder in folders if folder.name == requested]
    if named and not request_done:
        candidates = named
    return Lineage(candidates=candidates, superseded=superseded, skipped=skipped, request_done=request_done)


def _was_lost_early(folder: Folder) -> bool:
    return not folder.has_backup and folder.last_write - folder.first_write <= SHORT_LIVED


def _is_superseded(folder: Folder, folders: Sequence[Folder], records: Sequence[Succession]) -> bool:
    """Return whether another folder continues this one. If this one was written to afterwards, the two have forked."""
    for record in records:
        if folder.name in record.folders and not folder.position.is_past(record.folders[folder.name]):
            return True
    return any(other.has_backup and other.replaces(folder) for other in folders)


@dataclass(frozen=True, slots=True, kw_only=True)
class BootstrapRequest:
    required: bool
    folder: str | None
    major: int
    volume_bytes: int
    """The largest size that the spec allows."""


@dataclass(frozen=True, slots=True)
class Choice:
    store: str
    candidate: Candidate
    warning: str = ""


def merge(results: Mapping[str, SearchResult], requested: str | None = None) -> list[Choice]:
    """Return each candidate folder once, from the store that has its latest data. The newest folder comes first."""
    superseded = {system for result in results.values() for system in result.superseded}
    choices = []
    for store, result in results.items():
        for candidate in result.candidates:
            system = candidate.folder.rpartition("-")[2]
            if candidate.folder == requested or system not in superseded:
                choices.append(Choice(store, candidate))
    best: dict[str, Choice] = {}
    for choice in sorted(choices, key=lambda c: (c.candidate.method is not None, c.candidate.until), reverse=True):
        first = best.setdefault(choice.candidate.folder, choice)
        if choice.candidate.lost_until > max(first.candidate.until, first.candidate.lost_until):
            candidate = replace(first.candidate, lost_until=choice.candidate.lost_until)
            best[candidate.folder] = replace(first, candidate=candidate)
    return list(best.values())


def choose(results: Mapping[str, SearchResult], request: BootstrapRequest) -> Choice | Verdict | None:
    """Return what to restore, why the cluster must wait, or None to start empty. `results` covers every store."""
    requested = None if any(result.request_done for result in results.values()) else request.folder
    choices = merge(results, requested)
    short_lived = {folder for result in results.values() for folder in result.skipped}
    skipped = sorted(short_lived - {choice.candidate.folder for choice in choices})
    listed = "; ".join(str(choice.candidate) for choice in sorted(choices, key=lambda c: c.candidate.replaced))
    if requested is not None:
        choices = [choice for choice in choices if choice.candidate.folder == requested]
    if requested is not None and not choices:
        message = f"No store has the folder {requested}: correct spec.bootstrap.fromFolder. Found: {listed or 'none'}."
        return Verdict.stalled("PredecessorNotFound", message)
    if len(choices) > 1:
        message = f"Several earlier clusters had this name. Set spec.bootstrap.fromFolder to one of: {listed}."
        if requested != request.folder:
            message += " Its current value was used by an earlier cluster; to use that folder again, create a Restore."
        if any(choice.candidate.replaced for choice in choices):
            message += (
                " A folder is restored to its end, including what an in-place restore undid. For an earlier point, "
                "delete this DatabaseCluster and create a Restore with source.store and a recoveryTarget."
            )
        return Verdict.stalled("SeveralPredecessors", message)
    if not choices:
        if not request.required and not skipped:
            return None
        message = "No store has a backup of a cluster with this name and namespace: check the bucket and the prefix."
        return Verdict.stalled("PredecessorNotFound", message)
    return _check_choice(choices[0], request, skipped, is_confirmed=requested is not None)


def _check_choice(
    choice: Choice, request: BootstrapRequest, skipped: Sequence[str], *, is_confirmed: bool
) -> Choice | Verdict:
    """Return why the only candidate cannot be restored, or the choice with a warning about lost writes."""
    warning = f"Writes to {', '.join(skipped)} are lost: it ended before its first backup." if skipped else ""
    candidate = choice.candidate
    if (obstacle := _obstacle(candidate, request)) is not None:
        return obstacle
    if candidate.lost_until:
        if not is_confirmed:
            advice = f"set spec.bootstrap.fromFolder to {candidate.folder}"
            if request.folder == candidate.folder:  # an earlier cluster has used this confirmation
                advice = "delete this DatabaseCluster and create a Restore with source.store.backupId"
            message = f"Cannot restore all of {candidate}. To accept the loss, {advice}."
            return Verdict.stalled("LastBackupUnrestorable", message)
        warning = f"The writes after {candidate.until} are lost. {warning}".strip()
    if candidate.replaced:
        warning = f"{warning} Writes after the in-place restore or major upgrade that replaced it are lost.".strip()
    return Choice(choice.store, candidate, warning)


def _obstacle(candidate: Candidate, request: BootstrapRequest) -> Verdict | None:
    if candidate.problem:
        return Verdict.stalled(candidate.reason, f"Cannot restore {candidate}: {candidate.problem}")
    if candidate.method is None:
        message = f"Cannot restore {candidate}. Inspect the folder with `matriarch verify`."
        return Verdict.stalled("BackupNotFound", message)
    physical = candidate.method == "physical"
    if candidate.major > request.major or (physical and candidate.major != request.major):
        message = (
            f"{candidate} is from PostgreSQL {candidate.major}. Delete this DatabaseCluster, which has no data yet, "
            "and create it with that spec.version."
        )
        return Verdict.stalled("VersionUnsupported", message)
    if physical and candidate.size > request.volume_bytes:
        message = f"{candidate} does not fit on the volumes: raise spec.storage.size or autoscaling.storage.maxSize."
        return Verdict.stalled("TargetTooSmall", message)
    return None
