"""Decide which backup options SQLite refuses, and recognize its backups by name."""

from __future__ import annotations

import re

from matriarch.decide.verdict import Verdict


def is_sqlite_backup(file_name: str | None) -> bool:
    """Return whether a backup's file name, as in `status.backupName`, is that of a SQLite backup."""
    return re.search(r"\.db(\.gz)?(\.enc)?$", file_name or "") is not None


def unsupported_option(method: str | None, form: str | None) -> Verdict | None:
    """Return why a Backup or BackupSchedule with this method and format cannot back up a SQLite cluster."""
    if method == "physical":
        option = "method: physical"
    elif form == "directory":
        option = "format: directory"
    else:
        return None
    message = f"{option} does not apply to engine sqlite, because every backup is a copy of the whole file: remove it."
    return Verdict.stalled("UnsupportedByEngine", message)
