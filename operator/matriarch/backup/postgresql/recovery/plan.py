"""Plan a recovery: choose the backup, and check that it and the WAL archive reach the recovery target.

Every check that can refuse a recovery runs here, before anything is changed. It reads the manifests, maps and pack
listings of the backup chain, and the listing and histories of the WAL after it, but no data.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC

from matriarch.backup.postgresql.installed_tools import require_tool
from matriarch.backup.postgresql.recovery import restore as physical_restore
from matriarch.backup.postgresql.recovery import unpacking
from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import (
    ArchiveReader,
    base_of,
    end_of,
    read_archive,
    require_route,
)
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, Archive, CoveringPosition, Route, Target, expected_end, route
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.decide.verdict import Verdict
from matriarch.jobs.spec import RecoveryTarget, WalPoint
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn
from matriarch.postgres.timeline import WalPosition
from matriarch.postgres.version import VERSIONS
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store

ARCHIVE_WAIT = 300.0  # Seconds to wait for the source to archive a completed segment.
GAP_WAIT = 60.0  # Seconds during which a slower upload may still fill a gap near the end of the archive.
_POLL_INTERVAL = 3.0  # Seconds between polls.


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The backup to restore and the WAL to replay. LSNs are byte positions.

    `route` and `archive` are None if only the backup's own WAL is replayed. `choice` is a message for the user about
    why this backup was chosen, or why recovery ends before the newest WAL. For a time target, `whole` is an LSN before
    which the archive holds every commit up to that time. It is None if that is unknown.
    """

    opened: OpenedManifest
    target: Target
    archive: Archive | None
    route: Route | None
    choice: str = ""
    whole: int | None = None
    may_end_early: bool = False  # The target is `latest`, and no running source has confirmed the end of the archive.

    @property
    def gap_note(self) -> str:
        return self.route.gap_note if self.route is not None else ""

    @property
    def wal(self) -> int:
        """Estimate the number of WAL bytes to replay."""
        physical = self.opened.body.physical
        assert physical is not None
        end = parse_lsn(physical.stop_lsn)
        if self.route is not None and self.archive is not None:
            end = expected_end(base_of(self.opened.body), self.archive, self.route, self.target)
        return max(0, end - parse_lsn(physical.start_lsn))


def target_of(moment: RecoveryTarget) -> Target:
    """Convert a recovery target from the Job spec. Raises Refused for a value that PostgreSQL would reject."""
    try:
        return LATEST if moment.kind == "backup" else Target(moment.kind, moment.value)
    except ValueError as error:
        raise Refused(f"{error}.", reason=Reason.BAD_SPEC) from None


def plan_recovery(
    store: Store,
    selector: str,
    keys: tuple[Kek, ...],
    moment: RecoveryTarget,
    *,
    allow_unencrypted: bool = False,
    manifest_sha256: str | None = None,
    written: WalPoint | None = None,
    pause: Callable[[float], None] = time.sleep,
    check_only: bool = False,
    waits: bool = True,
) -> RecoveryPlan:
    """Choose the backup and plan its recovery to the target `moment`.

    `selector` is any form of a backup id, or `latest` for the newest good backup that ended before the target.
    `pause` is used to wait for an upload in progress to fill a gap in the archive. With `check_only`, recovery will run
    in another Job, whose image is chosen by the backup's version. A caller that retries by itself turns off `waits`.

    Raises Refused, Corrupt or Unavailable, each with advice on what to do.
    """
    target = target_of(moment)
    store.check()
    reader = ArchiveReader(store, keys)
    name = selector
    choice = ""
    if selector == "latest":
        manifest, choice = choose_backup(store, keys, target, _no_archive if moment.kind == "backup" else reader.since)
        name = manifest.body.file
    opened = physical_restore.find(store, name, keys, allow_unencrypted)
    require_sound(opened, manifest_sha256)
    _same_version(opened, check_only=check_only)
    unpacking.merge_chain(store, opened, keys)  # This checks the parents of an incremental backup too.
    if moment.kind == "backup":
        return RecoveryPlan(opened, target, None, None)
    source_end = _covering_position(written) if written is not None else None
    deadline = time.monotonic() + (GAP_WAIT if waits else 0)
    since = end_of(opened.body)
    system = int(opened.body.origin.system_identifier)
    archive = reader.since(since) if selector == "latest" else read_archive(store, keys, system, since)
    while _may_be_uploading(store, archive, opened, target, source_end) and time.monotonic() < deadline:
        pause(_POLL_INTERVAL)
        archive = read_archive(store, keys, system, since)
    trial_route = route(base_of(opened.body), archive, target, source_end, torn=True)
    reaches_source_end = (
        source_end is not None and isinstance(trial_route, Route) and trial_route.holds(source_end, archive)
    )
    # A live source still has the missing WAL, so do not accept losing it.
    replay_route = require_route(
        archive, opened.body, target, source_end, torn=source_end is None or reaches_source_end
    )
    if moment.kind == "latest" and source_end is not None and _is_behind(replay_route, source_end, archive):
        raise Refused(
            f"The source has written WAL up to {format_lsn(source_end.lsn)}, but its archive ends at "
            f"{format_lsn(replay_route.end)}. Create a new Restore once archiving has caught up, or specify a target "
            "time.",
            reason=Reason.WAL_MISSING,
        )
    may_end_early = moment.kind == "latest" and not reaches_source_end
    if may_end_early:
        choice = f"{choice} {early_end_message(replay_route, base_of(opened.body))}".strip()
    complete_until = source_end.lsn if source_end is not None and reaches_source_end and moment.kind == "time" else None
    if complete_until is None and replay_route.is_complete_at(target):
        complete_until = replay_route.end
    return RecoveryPlan(opened, target, archive, replay_route, choice, complete_until, may_end_early)


def _no_archive(_: WalPosition) -> Archive:
    return Archive(histories={}, segments={})


def require_sound(opened: OpenedManifest, manifest_sha256: str | None) -> None:
    """Raise unless the manifest is the expected one, and no page failed its checksum."""
    if manifest_sha256 is not None and opened.manifest.sha256 != manifest_sha256:
        raise Corrupt(
            f"The manifest of {opened.body.name} has changed since the backup was made; the store was altered "
            "or rolled back.",
            reason=Reason.MANIFEST_CORRUPT,
        )
    if opened.body.suspect:
        raise Refused(
            f"{opened.body.name} is Suspect: pages failed checksum verification during the backup; choose "
            "another backup.",
            reason=Reason.SUSPECT,
        )


def _is_behind(replay_route: Route, source: CoveringPosition, archive: Archive) -> bool:
    """Return whether the source has WAL that is not yet archived. After a failover, that may be its whole timeline."""
    if replay_route.timeline == source.timeline:
        return replay_route.end < source.lsn
    return max({replay_route.timeline, *archive.stored.timelines}) < source.timeline


def _may_be_uploading(
    store: Store, archive: Archive, opened: OpenedManifest, target: Target, written: CoveringPosition | None
) -> bool:
    """Return whether a needed segment is missing before the end of the archive and may still be uploading.

    Several segments are uploaded concurrently, so a later one can appear first.
    """
    base = base_of(opened.body)
    to_target = route(base, archive, target, written, torn=written is not None)
    if isinstance(to_target, Route) and (written is None or to_target.holds(written, archive)):
        return False
    to_consistency = route(base, archive, Target("immediate"))
    if isinstance(to_consistency, Verdict) or not to_consistency.lacks:
        return False
    return (store.now() - (archive.last_upload or base.finished)).total_seconds() < GAP_WAIT


def early_end_message(recovery_route: Route, base: BaseBackup) -> str:
    """Return a message for the user if recovery cannot reach the end of the written WAL, or else an empty string."""
    if recovery_route.lacks:
        return (
            f"{recovery_route.lacks} is not in the archive, so later WAL cannot be replayed: the latest restorable "
            f"point is {format_lsn(recovery_route.end)}, "
            f"archived at {recovery_route.until.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}."
        )
    if recovery_route.end > base.stop or recovery_route.idle is not None:
        return ""
    return (
        "No archived WAL follows this backup, so the latest restorable point is the end of the backup, "
        f"{base.finished.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}."
    )


def await_archived(
    store: Store, keys: tuple[Kek, ...], written: WalPoint, pause: Callable[[float], None], within: float = ARCHIVE_WAIT
) -> bool:
    """Wait until the segment that ends at `written` is archived. Return False on timeout."""
    position = _covering_position(written)
    since = WalPosition(position.timeline, position.lsn)
    deadline = time.monotonic() + within
    store.check()
    while (position.timeline, (position.lsn - 1) // SEGMENT_SIZE) not in read_listing(store, since).segments:
        if time.monotonic() > deadline:
            return False
        pause(_POLL_INTERVAL)
    return True


def _covering_position(point: WalPoint) -> CoveringPosition:
    return CoveringPosition(point.timeline, parse_lsn(point.lsn))


def _same_version(opened: OpenedManifest, *, check_only: bool) -> None:
    physical = opened.body.physical
    if physical is not None and physical.wal_segment_size != SEGMENT_SIZE:
        raise Refused(
            f"{opened.body.name} has WAL segments of {physical.wal_segment_size >> 20} MiB, but Matriarch "
            "clusters use 16 MiB; restore it into a directory with the CLI.",
            reason=Reason.VERSION_UNSUPPORTED,
        )
    backup_major = opened.body.origin.major
    if check_only and str(backup_major) in VERSIONS:
        return
    try:
        require_tool("postgres", backup_major)
    except Refused as error:
        raise Refused(
            f"{opened.body.name} is a physical backup from PostgreSQL {backup_major}. Use an image with that version, "
            f"or restore a logical backup. Outside Kubernetes: {error}",
            reason=error.reason,
        ) from None
