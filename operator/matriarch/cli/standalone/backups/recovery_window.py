"""Format the recovery window of the backups and the WAL archive as text or JSON."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.cli import terminal
from matriarch.cli.terminal import show
from matriarch.common.console import note
from matriarch.common.plural import counted
from matriarch.decide.restore.recovery_window import RecoveryRange, round_inwards
from matriarch.postgres.lsn import format_lsn

_MAX_LISTED_OBJECTS = 10
_MAX_NAMED_BACKUPS = 3


def print_recovery(restorable: Restorable) -> None:
    """Print the restorable ranges and gaps. Print nothing if there is no physical backup and no archive."""
    if restorable.recovery.reaches:
        head = ("BACKUP", "TIMELINE", "FROM", "TO", "FROM LSN", "TO LSN", "STATE")
        rows: list[tuple[str, ...]] = []
        for span in restorable.recovery.reaches:
            state = "good" if span.backup in restorable.good else "not good"
            if span.gap:
                state = f"gap: {span.gap}"
            times = _ends(span)
            positions = (format_lsn(span.first), format_lsn(span.last))
            rows.append((span.backup, str(span.timeline), *times, *positions, state))
        show(terminal.table(head, rows))
        note(
            "FROM is when the backup ended. TO is the last commit, or a time until which there was no other. If the "
            "last segment cannot be read or has no commit, TO is when the store received it, which is later."
        )
    elif restorable.segments:
        note(
            f"There is no physical backup: the archive's {counted(restorable.segments, 'segment')} cannot be restored "
            "alone."
        )
    for first, last in stated_windows(restorable):
        show(f"Any point in time from {first} to {last} can be restored.")
    for gap in restorable.recovery.gaps:
        note(f"gap: {gap}")
    if restorable.recovery.reaches:
        for timeline in restorable.recovery.unreachable:
            note(f"no backup can be recovered to timeline {timeline}")
    for key in restorable.strange[:_MAX_LISTED_OBJECTS]:
        note(f"unrecognized object, never deleted: {key}")


def describe_loss(name: WalName, restorable: Restorable) -> str:
    """Describe what cannot be restored because this archived file is damaged."""
    if name.kind == "history":
        return f"recovery cannot follow timeline {name.timeline}, except from a backup made on it"
    if name.kind not in ("segment", "slice"):
        return "no restore needs this file"
    interrupted = [span for span in restorable.recovery.reaches if span.gap_start == name.text[:24]]
    if not interrupted:
        return "recovery from the stored backups does not reach this file, or earlier WAL is already missing or damaged"
    until = max(span.last_time for span in interrupted)
    backups = list(dict.fromkeys(span.backup for span in interrupted))
    names = ", ".join(backups[:_MAX_NAMED_BACKUPS])
    if len(backups) > _MAX_NAMED_BACKUPS:
        names += f" and {len(backups) - _MAX_NAMED_BACKUPS} more"
    lsn = format_lsn(max(span.last for span in interrupted))
    return f"recovery from backup {names} cannot continue past {_time(until)} ({lsn})"


def recovery_json(restorable: Restorable) -> dict[str, Any]:
    return {
        "reaches": [
            {
                "backup": span.backup,
                "good": span.backup in restorable.good,
                "timeline": span.timeline,
                "firstLsn": format_lsn(span.first),
                "lastLsn": format_lsn(span.last),
                "firstTime": _ends(span)[0],
                "lastTime": _ends(span)[1],
                "gap": span.gap or None,
            }
            for span in restorable.recovery.reaches
        ],
        "windows": [{"from": first, "to": last} for first, last in stated_windows(restorable)],
        "timesFrom": "the backup's manifest, and the last commit or else the store's clock",
        "gaps": list(restorable.recovery.gaps),
        "unreachableTimelines": list(restorable.recovery.unreachable),
        "notUnderstood": list(restorable.strange),
    }


def stated_windows(restorable: Restorable) -> list[tuple[str, str]]:
    return [(_exact_time(first), _exact_time(last)) for first, last in restorable.stated_windows]


def _ends(span: RecoveryRange) -> tuple[str, str]:
    first, last = round_inwards(span.first_time, span.last_time, keeps_end=bool(span.gap))
    return _exact_time(first), _exact_time(last)


def _exact_time(time: datetime) -> str:
    return f"{time:%Y-%m-%dT%H:%M:%S.%fZ}" if time.microsecond else _time(time)


def _time(time: datetime) -> str:
    return f"{time:%Y-%m-%dT%H:%M:%SZ}"
