"""Which backup, and whether it and the archive lead to the moment: everything that can be refused, before anything is
changed. Reads the manifests, the maps and the lists of packs of the backup and of those below it, the list of WAL and
the histories; no data.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, Archive, Route, Target, Written, expected_end, route
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.decide.verdict import Verdict
from matriarch.engines.postgresql.recovery import restore as physical_restore
from matriarch.engines.postgresql.recovery import unpacking
from matriarch.engines.postgresql.subprocesses import tool_version
from matriarch.engines.postgresql.wal_archive.listing import read_listing
from matriarch.engines.postgresql.wal_archive.restorable import base_of, look_for, newest_for, read_archive
from matriarch.jobs.spec import RecoveryTarget, WalPoint
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store

WAIT = 300.0  # seconds that a source has to archive what it has finished
HOLE_WAIT = 60.0  # seconds in which a hole at the archive's end may be filled by a slower upload
_LOOK = 3.0  # seconds


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """`route` and `archive` are None when only the backup's own WAL is replayed. LSNs in bytes.

    `choice`: what a person should know of why it is this backup, and of an end before the newest WAL. `whole`: LSN
    before which the archive has whatever was committed up to the target, a time; None where nobody knows that."""

    opened: OpenedManifest
    target: Target
    archive: Archive | None
    route: Route | None
    choice: str = ""
    whole: int | None = None

    @property
    def wal(self) -> int:
        """About how many bytes of WAL are replayed."""
        physical = self.opened.body.physical
        assert physical is not None
        end = parse_lsn(physical.stop_lsn)
        if self.route is not None and self.archive is not None:
            end = expected_end(base_of(self.opened.body), self.archive, self.route, self.target)
        return max(0, end - parse_lsn(physical.start_lsn))


def target_of(moment: RecoveryTarget) -> Target:
    """Raises Refused for a value that PostgreSQL would not take."""
    try:
        return LATEST if moment.kind == "backup" else Target(moment.kind, moment.value)
    except ValueError as error:
        raise Refused(f"{error}.", reason=Reason.BAD_SPEC) from None


def find_way(
    store: Store,
    wanted: str,
    keys: tuple[Kek, ...],
    moment: RecoveryTarget,
    *,
    allow_unencrypted: bool = False,
    manifest_sha256: str | None = None,
    written: WalPoint | None = None,
    pause: Callable[[float], None] = time.sleep,
) -> RecoveryPlan:
    """`wanted`: any form of a backup's id; `latest` is the newest good one that ended before the moment. `pause`: for
    waiting until a hole is filled that an upload may still fill.

    Raises Refused, Corrupt and Unavailable, each with what to do.
    """
    target = target_of(moment)
    store.check()
    archive, name, choice = None, wanted, ""
    if wanted == "latest":
        archive = read_archive(store, keys) if moment.kind != "backup" else None
        found, choice = newest_for(store, keys, target, archive or Archive(histories={}, segments={}))
        name = found.body.file
    opened = physical_restore.find(store, name, keys, allow_unencrypted)
    if manifest_sha256 is not None and opened.manifest.sha256 != manifest_sha256:
        raise Corrupt(
            f"The manifest of {opened.body.name} is not the one that was written when the backup was made; the store "
            "was altered or rolled back.",
            reason=Reason.MANIFEST_CORRUPT,
        )
    if opened.body.suspect:
        raise Refused(
            f"{opened.body.name} is Suspect: pages failed their checksum when it was made; choose another backup.",
            reason=Reason.SUSPECT,
        )
    _same_version(opened)
    unpacking.merged(store, opened, keys)  # of an incremental backup also what it builds on
    if moment.kind == "backup":
        return RecoveryPlan(opened, target, None, None)
    known, end = _written(written) if written is not None else None, time.monotonic() + HOLE_WAIT
    archive = archive or read_archive(store, keys, int(opened.body.origin.system_identifier))
    while _is_filling(store, archive, opened, target, known) and time.monotonic() < end:
        pause(_LOOK)
        archive = read_archive(store, keys, int(opened.body.origin.system_identifier))
    led = route(base_of(opened.body), archive, target, known, torn=True)
    holds = known is not None and isinstance(led, Route) and led.holds(known, archive)
    # A source that lives has what is missing, and nothing is given up.
    way = look_for(archive, opened.body, target, known, torn=known is None or holds)
    if moment.kind == "latest" and known is not None and _is_behind(way, known, archive):
        raise Refused(
            f"The source has written up to {format_lsn(known.lsn)}, and its archive ends at {format_lsn(way.end)}: "
            "wait until that has caught up and make a new Restore, or name a time.",
            reason=Reason.WAL_MISSING,
        )
    if moment.kind == "latest" and not holds:
        choice = f"{choice} {ends_early(way, base_of(opened.body))}".strip()
    whole = known.lsn if known is not None and holds and moment.kind == "time" else None
    return RecoveryPlan(opened, target, archive, way, choice, whole)


def _is_behind(way: Route, source: Written, archive: Archive) -> bool:
    """Whether the source has WAL that is still to be archived. After a failover that may be all of its timeline."""
    if way.timeline == source.timeline:
        return way.end < source.lsn
    return all(timeline < source.timeline for timeline, _ in archive.segments)


def _is_filling(
    store: Store, archive: Archive, opened: OpenedManifest, target: Target, written: Written | None
) -> bool:
    """Whether a file that is missing before the archive's end is needed, and may be on its way: several are stored at a
    time, and a later one may come first."""
    made = base_of(opened.body)
    found = route(made, archive, target, written, torn=written is not None)
    if isinstance(found, Route) and (written is None or found.holds(written, archive)):
        return False
    there = route(made, archive, Target("immediate"))
    if isinstance(there, Verdict) or not there.lacks:
        return False
    return (store.now() - max(archive.segments.values())).total_seconds() < HOLE_WAIT


def ends_early(found: Route, made: BaseBackup) -> str:
    """For people, where the newest that can be restored is not the end of all that was written; else empty."""
    if found.lacks:
        return (
            f"{found.lacks} is not in the archive, although later WAL is, which nothing can follow: the newest that "
            f"can be restored is {format_lsn(found.end)}, stored at {found.until.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}."
        )
    if found.end > made.stop:
        return ""
    return (
        "No archived WAL follows this backup, so the newest that can be restored is its own end, "
        f"{made.finished.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}."
    )


def await_archived(
    store: Store, keys: tuple[Kek, ...], written: WalPoint, pause: Callable[[float], None], within: float = WAIT
) -> bool:
    """Until the archive has the segment that ends with `written`; False when it did not come in time."""
    wanted, end = _written(written), time.monotonic() + within
    store.check()
    while (wanted.timeline, (wanted.lsn - 1) // SEGMENT_SIZE) not in read_listing(store).segments:
        if time.monotonic() > end:
            return False
        pause(_LOOK)
    return True


def _written(point: WalPoint) -> Written:
    return Written(point.timeline, parse_lsn(point.lsn))


def _same_version(opened: OpenedManifest) -> None:
    physical = opened.body.physical
    if physical is not None and physical.wal_segment_size != SEGMENT_SIZE:
        raise Refused(
            f"{opened.body.name} has WAL segments of {physical.wal_segment_size >> 20} MiB, and clusters here have 16 "
            "MiB: restore it by the command line, into a directory.",
            reason=Reason.VERSION_UNSUPPORTED,
        )
    made, here = int(opened.body.origin.server_version.split(".")[0]), tool_version("postgres")[0]
    if made != here:
        raise Refused(
            f"{opened.body.name} is of PostgreSQL {made}, and a physical backup is read by that major version only; "
            f"this image has {here}. Name an image of {made}, or restore a logical backup.",
            reason=Reason.VERSION_UNSUPPORTED,
        )
