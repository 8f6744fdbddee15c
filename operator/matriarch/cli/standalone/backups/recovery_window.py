"""Format the recovery window of the backups and the WAL archive as text or JSON."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.cli import terminal
from matriarch.cli.terminal import note, show
from matriarch.common.plural import counted
from matriarch.postgres.lsn import format_lsn


def print_recovery(restorable: Restorable) -> None:
    """Print the restorable ranges and gaps. Print nothing if there is no physical backup and no archive."""
    if restorable.recovery.reaches:
        head = ("BACKUP", "TIMELINE", "FROM", "TO", "FROM LSN", "TO LSN", "STATE")
        rows = [
            (
                r.backup,
                str(r.timeline),
                _time(r.first_time),
                _time(r.last_time),
                format_lsn(r.first),
                format_lsn(r.last),
                f"gap: {r.gap}" if r.gap else "good" if r.backup in restorable.good else "not good",
            )
            for r in restorable.recovery.reaches
        ]
        show(terminal.table(head, rows))
        note(
            "FROM is when the backup ended. TO is the last commit in the last segment. If that segment cannot be "
            "read or has no commit, TO is when the store received it, which is later."
        )
    elif restorable.segments:
        note(
            f"There is no physical backup: the archive's {counted(restorable.segments, 'segment')} cannot be restored "
            "alone."
        )
    for first, last in restorable.windows:
        show(f"Any point in time from {_time(first)} to {_time(last)} can be restored.")
    for gap in restorable.recovery.gaps:
        note(f"gap: {gap}")
    if restorable.recovery.reaches:
        for timeline in restorable.recovery.unreachable:
            note(f"no backup can be recovered to timeline {timeline}")
    for key in restorable.strange[:10]:
        note(f"unrecognized object, never deleted: {key}")


def describe_loss(name: WalName, restorable: Restorable) -> str:
    """Describe what cannot be restored because this archived file is damaged."""
    if name.kind == "history":
        return f"recovery cannot follow timeline {name.timeline}, except from a backup made on it"
    if name.kind != "segment":
        return "no restore needs this file"
    cut = [r for r in restorable.recovery.reaches if r.gap_start == name.text]
    if not cut:
        return "recovery from the stored backups does not reach this file, or earlier WAL is already missing or damaged"
    until = max(r.last_time for r in cut)
    backups = list(dict.fromkeys(r.backup for r in cut))
    more = f" and {len(backups) - 3} more" if len(backups) > 3 else ""
    lsn = format_lsn(max(r.last for r in cut))
    return f"recovery from backup {', '.join(backups[:3])}{more} cannot continue past {_time(until)} ({lsn})"


def recovery_json(restorable: Restorable) -> dict[str, Any]:
    return {
        "reaches": [
            {
                "backup": r.backup,
                "good": r.backup in restorable.good,
                "timeline": r.timeline,
                "firstLsn": format_lsn(r.first),
                "lastLsn": format_lsn(r.last),
                "firstTime": _time(r.first_time),
                "lastTime": _time(r.last_time),
                "gap": r.gap or None,
            }
            for r in restorable.recovery.reaches
        ],
        "windows": [{"from": _time(first), "to": _time(last)} for first, last in restorable.windows],
        "timesFrom": "the backup's manifest, and the last commit or else the store's clock",
        "gaps": list(restorable.recovery.gaps),
        "unreachableTimelines": list(restorable.recovery.unreachable),
        "notUnderstood": list(restorable.strange),
    }


def _time(moment: datetime) -> str:
    return f"{moment:%Y-%m-%dT%H:%M:%SZ}"
