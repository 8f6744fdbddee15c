"""The archiver's status reports, which feed the agent's status and the ArchivingWal condition."""

from __future__ import annotations

import enum
from dataclasses import dataclass

from matriarch.common.records import Record


class ArchiveReason(enum.StrEnum):
    """Reasons why a file cannot be archived or fetched. Store errors use those in common/reasons.py."""

    BAD_SEGMENT = "BadSegment"  # The file is damaged, or its content does not match its name.
    SPLIT_BRAIN = "SplitBrain"  # The store has a file with the same name and different content.
    FILE_GONE = "FileGone"  # The file vanished or changed while it was read. PostgreSQL cleans up after it.
    OTHER_SYSTEM = "OtherSystem"  # A clone or Restore replaced the data that this process was started for.
    NOT_STARTED = "NotStarted"  # The instance has no data yet.
    NOT_YET = "NotYet"  # A replica is waiting for its primary to store the file.


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiverReport:
    """The status of an archiver. Times are seconds since the Unix epoch, and ages are seconds."""

    leads: bool  # If True, it uploads. Otherwise it confirms what the primary has uploaded.
    system: str = ""
    store: str = ""
    stored: int = 0  # Files since the archiver started.
    stored_bytes: int = 0  # Total size of the uploaded objects.
    last_name: str = ""  # The newest stored segment.
    last_lsn: str = ""  # The end of that segment, or of the slices after it.
    last_at: float | None = None
    complete_until: float | None = None  # On the primary: no write before this time is in a later segment.
    pending: int = 0  # Files that are ready for archiving and not stored yet.
    oldest_pending: float = 0.0  # How long the oldest of them has waited.
    error: str = ""  # The error of the latest failed attempt, until an attempt succeeds.
    reason: str = ""
    failing_since: float | None = None
    damaged: tuple[str, ...] = ()  # The paths of quarantined files that no instance has supplied a good copy of.


class FollowerReport(Record, kw_only=True):
    """The status of an archive follower. Ages are in seconds.

    `timeline` is the newest timeline in the archive, or 0 if it is unknown. `line` is its history.
    """

    store: str = ""
    timeline: int = 0
    line: tuple[tuple[int, int, int], ...] = ()  # (timeline, parent, LSN) of each switch.
    given: str = ""  # The newest segment delivered to PostgreSQL.
    ended: float | None = None  # Time since the store last reported no further WAL. None while WAL is arriving.
    failing: float | None = None  # Time since the first of the consecutive errors.
    gap: str = ""  # A segment that is missing although later ones exist.
    idle_until: float | None = None  # Unix time up to which the source had no writes after the delivered WAL.
    looked: float | None = None  # Time since the history was last read.
    error: str = ""
    reason: str = ""
    refused: bool = False  # The error is not an outage, and needs manual intervention.
