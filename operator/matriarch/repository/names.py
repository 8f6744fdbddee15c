"""Generate and parse backup names, and resolve the forms that a user may give.

    backup-2024-01-15T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc
           UTC, extended ISO form   random id  .gz when compressed, .enc when encrypted

A SQLite backup has `.db` in place of `.sql`. Only a store that cannot hold `:` percent-encodes it.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

_ALPHABET = "abcdefghijklmnopqrstuvwxyz234567"
_ID_LENGTH = 10  # 50 bits, so that two attempts of one Job never use the same key
_ATTEMPT_LENGTH = 6
_MAX_LISTED = 24  # candidates in a message: a day of hourly backups
_NAME = re.compile(
    r"backup-(?P<time>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z)-(?P<id>[a-z0-9]{6,32})"
    r"(?P<ends>(?:\.(?:sql|db)(?:\.gz)?(?:\.enc)?)?)"
)
_SHORT = re.compile(r"(?:backup-)?(?P<day>\d{4}-\d\d-\d\d)(?:-(?P<rest>[a-z0-9]{1,32}))?")


@dataclass(frozen=True, slots=True)
class BackupName:
    """A backup's start time and random ID. `str()` returns the name without extensions."""

    started: datetime
    id: str

    def __str__(self) -> str:
        return f"backup-{timestamp(self.started)}-{self.id}"

    def file(self, *, compressed: bool, encrypted: bool, sqlite: bool = False) -> str:
        extension = ".db" if sqlite else ".sql"
        return _with_extensions(f"{self}{extension}", compressed, encrypted)

    def member(self, file: str, *, compressed: bool, encrypted: bool) -> str:
        """Return the key of one object of a directory-format backup."""
        return f"logical/{self}/{_with_extensions(file, compressed, encrypted)}"


def _with_extensions(file: str, compressed: bool, encrypted: bool) -> str:
    if compressed:
        file += ".gz"
    if encrypted:
        file += ".enc"
    return file


def timestamp(moment: datetime) -> str:
    """Format a time as RFC 3339 in UTC with milliseconds: `2024-01-15T02:00:00.000Z`."""
    return moment.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def parse_timestamp(text: str) -> datetime:
    return datetime.fromisoformat(text)


def new_id() -> str:
    return "".join(secrets.choice(_ALPHABET) for _ in range(_ID_LENGTH))


def parse(text: str) -> BackupName | None:
    """Parse a name with or without extensions. Return None if it is not a backup name."""
    match = _NAME.fullmatch(text.replace("%3A", ":"))
    if match is None:
        return None
    try:
        return BackupName(parse_timestamp(match["time"]), match["id"])
    except ValueError:  # an impossible date, such as 31 February
        return None


def is_short(text: str) -> bool:
    """Return whether `text` is the short form, which may later match another backup or several."""
    return _SHORT.fullmatch(text) is not None


def day_of(text: str) -> str | None:
    """Return the date in a short form, or None for any other text."""
    return short["day"] if (short := _SHORT.fullmatch(text)) else None


@dataclass(frozen=True, slots=True)
class BackupCandidate:
    """A backup that `find` can select."""

    name: BackupName
    resource: str | None  # name of its Backup resource


def attempt_of(chosen: BackupName) -> BackupName:
    """Derive a unique name for one attempt at the backup `chosen`.

    A physical backup's objects are in a folder named by its ID, so a new attempt cannot collide with one that was
    wrongly presumed dead.
    """
    return BackupName(chosen.started, chosen.id + "".join(secrets.choice(_ALPHABET) for _ in range(_ATTEMPT_LENGTH)))


def is_attempt_of(name: BackupName, chosen: BackupName) -> bool:
    return name.started == chosen.started and name.id[: len(chosen.id)] == chosen.id


def find(selector: str, backups: Iterable[BackupCandidate]) -> BackupName:
    """Return the backup that `selector` names.

    The forms are the file name with or without extensions, the ID, the resource name, `latest`, and the short form
    `backup-2024-01-15-123456`: a UTC date, then optionally a prefix of the ID or of the time of day (HHMMSS). Raises
    Refused (BackupNotFound, BackupAmbiguous) and never guesses.
    """
    candidates = sorted(backups, key=lambda backup: (backup.name.started, backup.name.id))
    if not candidates:
        raise Refused("The store holds no complete backup.", reason=Reason.BACKUP_NOT_FOUND)
    if selector == "latest":
        return candidates[-1].name

    exact = parse(selector)
    matches = [
        backup
        for backup in candidates
        if backup.name == exact or backup.name.id == selector or backup.resource == selector
    ]
    if not matches and (short := _SHORT.fullmatch(selector)) is not None:
        matches = [backup for backup in candidates if _matches_short(backup.name, short["day"], short["rest"] or "")]
    match [*dict.fromkeys(backup.name for backup in matches)]:
        case [name]:
            return name
        case []:
            raise Refused(
                f"No complete backup is named {selector}; the newest is {candidates[-1].name}.",
                reason=Reason.BACKUP_NOT_FOUND,
            )
        case several:
            names = ", ".join(map(str, several[:_MAX_LISTED])) + (", …" if len(several) > _MAX_LISTED else "")
            raise Refused(
                f"{selector} matches {len(several)} backups ({names}); specify the full name or the ID.",
                reason=Reason.BACKUP_AMBIGUOUS,
            )


def _matches_short(name: BackupName, day: str, rest: str) -> bool:
    started = name.started.astimezone(UTC)
    if f"{started:%Y-%m-%d}" != day:
        return False
    return name.id.startswith(rest) or f"{started:%H%M%S}".startswith(rest)
