"""Give a recovered copy its own system identifier, as pg_createsubscriber does.

The identifier is written to pg_control, and pg_resetwal then starts new WAL after the old. The timeline, transaction
IDs and data do not change.

The identifier determines a database system's prefix in every store, its WAL archive, and which primary its members
follow. With its own identifier, a copy never writes among the source's objects, whatever the two clusters are called,
and no member of one cluster can mistake the other for its primary.
"""

from __future__ import annotations

import os
import subprocess
import time
from pathlib import Path

from matriarch.backup.postgresql.basebackup.control_file import system_identifier, with_identifier
from matriarch.backup.postgresql.basebackup.exclude import CONTROL
from matriarch.backup.postgresql.installed_tools import find_tool
from matriarch.backup.postgresql.subprocesses import data_major
from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT

_LIMIT = 600.0  # Seconds allowed for pg_resetwal, which has to remove the old WAL.


def new_identifier() -> int:
    """Generate an identifier as initdb does, from seconds, microseconds and 12 bits of the process ID."""
    now = time.time_ns()
    seconds = now // 10**9
    micros = now // 1000 % 10**6
    return seconds << 32 | micros << 12 | os.getpid() & 0xFFF


def renew(pgdata: Path, identifier: int) -> str:
    """Set the new identifier and return it. The server must have been shut down cleanly, or pg_resetwal refuses.

    This cannot be resumed after a crash, because no server can start between its two steps. The caller must then start
    the restore over. Raises Corrupt.
    """
    path = pgdata / CONTROL
    try:
        changed = with_identifier(path.read_bytes(), identifier)
    except ValueError as error:
        raise Corrupt(f"The recovered data directory cannot be used: {error}.", reason=Reason.RESTORE_FAILED) from None
    descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.pwrite(descriptor, changed, 0)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    process = subprocess.run(
        [find_tool("pg_resetwal", data_major(pgdata)), "-D", str(pgdata)],
        env={"PATH": os.environ.get("PATH", ""), "LC_ALL": "C"},
        capture_output=True,
        text=True,
        timeout=_LIMIT,
        check=False,
    )
    if process.returncode != 0 or system_identifier(path.read_bytes()) != str(identifier):
        output = " ".join((process.stderr or process.stdout).split())[:MAX_ERROR_EXCERPT]
        raise Corrupt(
            f"Cannot set the system identifier of the recovered data directory: {output}", reason=Reason.RESTORE_FAILED
        )
    return str(identifier)
