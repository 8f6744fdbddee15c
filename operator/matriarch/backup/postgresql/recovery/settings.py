"""Build the recovery settings for a restored data directory. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from matriarch.decide.restore.pitr import Target

_HEADING = "# Written by the restore; `ALTER SYSTEM RESET` takes a line away again."
# The source's recovery, replication and archive settings do not apply to this server.
_RESET = {
    "primary_conninfo": "",
    "primary_slot_name": "",
    "recovery_target": "",
    "recovery_target_lsn": "",
    "recovery_target_name": "",
    "recovery_target_time": "",
    "recovery_target_xid": "",
    "recovery_target_inclusive": "on",
    "recovery_end_command": "",
    "archive_cleanup_command": "",
    "synchronous_standby_names": "",
    # Otherwise the copy would write its new timeline into the source's archive.
    "archive_mode": "off",
}

BOUNDED_WAL = {
    # PostgreSQL removes replayed WAL only at a restartpoint. With the smallest limit it writes one at each of the
    # source's checkpoints, so that the copy never holds more WAL than the source did.
    "max_wal_size": "32MB",
    "min_wal_size": "32MB",
    "wal_recycle": "off",
    "checkpoint_completion_target": "0",
    "checkpoint_warning": "0",
    # PostgreSQL would read 512 kB of records ahead of the replay, which can be hundreds of nearly empty segments.
    "recovery_prefetch": "off",
}


def settings(target: Target, restore_command: str | None, timeline: int | None = None) -> str:
    """Return the settings of `wanted` as text to append to postgresql.auto.conf, where the last value wins."""
    return "\n".join(("", _HEADING, *lines(wanted(target, restore_command, timeline)), ""))


def wanted(target: Target, restore_command: str | None, timeline: int | None = None) -> dict[str, str]:
    """Return the recovery settings by name, in the order in which they must be written.

    recovery.signal requires a restore_command, so without an archive a command that always fails is used. If `timeline`
    is None, recovery stays on the backup's timeline.
    """
    values = dict(_RESET)
    values["restore_command"] = "false" if restore_command is None else restore_command
    point, value = _point(target)
    # The target must come last. PostgreSQL treats even an empty target setting after it as a second target.
    values.pop(point, None)
    values[point] = value
    if target.kind == "lsn":
        # Otherwise PostgreSQL also replays the first record at or after the LSN, which may be the commit to undo.
        values["recovery_target_inclusive"] = "off"
    values["recovery_target_timeline"] = "current" if timeline is None else str(timeline)
    values["recovery_target_action"] = "promote"
    return values


def lines(values: Mapping[str, str]) -> list[str]:
    """Format settings as lines of a PostgreSQL configuration file."""
    return [f"{name} = '{_quoted(value)}'" for name, value in values.items()]


def _point(target: Target) -> tuple[str, str]:
    if target.kind in ("latest", "immediate"):
        return "recovery_target", "immediate" if target.kind == "immediate" else ""
    if target.kind == "time":
        # Use a numeric UTC offset. PostgreSQL parses this before it loads time zone abbreviations such as `Z` (manual,
        # section 20.5.5).
        return "recovery_target_time", datetime.fromisoformat(target.value).isoformat(sep=" ")
    return f"recovery_target_{target.kind}", target.value


def _quoted(value: str) -> str:
    return value.replace("\\", "\\\\").replace("'", "''")
