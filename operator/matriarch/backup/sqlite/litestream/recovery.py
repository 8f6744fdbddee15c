"""Restore a shipped database to a point in time.

Litestream restores whatever it has up to a time, without an error when that time lies in the future or behind a missing
file. Its plan is therefore checked first, and the restore then names the exact transaction.

Litestream's "transaction" is one batch of commits, read from the WAL about once a second. Batches older than five
minutes are merged into files of about 30 seconds, and a restore can stop only at the end of a file.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from matriarch.backup.sqlite.litestream import config
from matriarch.common.cancellation import StopFlag
from matriarch.common.child_process import ChildProcess
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.scratch_folder import scratch_folder
from matriarch.postgres.failure_causes import blame_for
from matriarch.repository.names import timestamp
from matriarch.repository.spec import StoreSpec
from matriarch.sql.sqlite.database import open_copy, row_counts, translate_errors
from matriarch.sql.sqlite.integrity import require_intact

_MAX_ERROR_LENGTH = 500  # characters
LIST_TIMEOUT = 900.0  # seconds
RESTORE_TIMEOUT = 24 * 3600.0
_SNAPSHOT_LEVEL = 9
_END_OF_TIME = datetime(9999, 1, 1, tzinfo=UTC)


class _NoPlanError(Unavailable):
    """No sequence of the shipped files reaches the target."""


@dataclass(frozen=True, slots=True)
class ShippedFile:
    """One of Litestream's files in the store, with the range of transactions that it contains."""

    level: int
    first: int
    last: int
    time: datetime  # whole seconds; in a plan the time of the data, in a listing of S3 the time of the upload


@dataclass(frozen=True, slots=True)
class RecoveryPoint:
    """Where a restore stops. It contains every commit before `time`, and none after the recovery target."""

    transaction: int
    time: datetime


def choose_point(
    files: Sequence[ShippedFile], plan: Sequence[ShippedFile], target: datetime | None, shipped_until: datetime | None
) -> RecoveryPoint:
    """Check Litestream's plan for `target`, or for the latest state if that is None, against all files in the store.

    `shipped_until` is the time before which the source cluster has shipped every commit, if it is known. Raises Refused
    (BackupNotFound, TargetTooEarly, TargetTooLate, WalMissing).
    """
    if not files:
        raise Refused(
            "The store holds no shipped changes of this cluster; remove recoveryTarget to restore a backup.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    complete = [file.time for file in files if file.first == 1]
    if not plan and target is not None and complete:
        raise Refused(
            f"The recovery target {timestamp(target)} is before the shipped changes, which begin at about "
            f"{timestamp(min(complete))}; choose a later time, or restore a backup.",
            reason=Reason.TARGET_TOO_EARLY,
        )
    if not plan:
        raise Refused(
            "The shipped changes have no snapshot to start from; restore a backup.", reason=Reason.WAL_MISSING
        )
    point = RecoveryPoint(plan[-1].last, plan[-1].time)
    later = [file for file in files if file.last > point.transaction]
    if later and not any(file.level != _SNAPSHOT_LEVEL and file.first <= point.transaction + 1 for file in later):
        raise Refused(
            f"The shipped changes after {timestamp(point.time)} are missing from the store; choose an earlier time, "
            "or restore a backup.",
            reason=Reason.WAL_MISSING,
        )
    known_until = max(point.time, shipped_until or point.time)
    if target is not None and not later and target > known_until:
        raise Refused(
            f"The recovery target {timestamp(target)} is after the shipped changes, which end at "
            f"{timestamp(known_until)}; choose an earlier time, or set recoveryTarget.to to latest.",
            reason=Reason.TARGET_TOO_LATE,
        )
    return point


@dataclass(frozen=True, slots=True)
class ShippedDatabase:
    """The shipped changes in a cluster's folder of a store."""

    program: Path
    store: StoreSpec
    stop: StopFlag

    def find_point(self, target: datetime | None, shipped_until: datetime | None = None) -> RecoveryPoint:
        """Return where a restore to `target` would stop. Raises as `choose_point` does, and Unavailable."""
        # The listing comes first, so that a file shipped between the two calls does not look like a gap.
        files = _parse_files(self._run(["ltx", "-level", "all"], LIST_TIMEOUT))
        # Litestream's limit is exclusive. Only with a limit does it report the time of the data instead of the upload.
        limit = timestamp(_END_OF_TIME if target is None else target + timedelta(milliseconds=1))
        try:
            plan = _parse_files(self._run(["restore", "-dry-run", "-timestamp", limit], LIST_TIMEOUT)["files"])
        except _NoPlanError:
            plan = []
        return choose_point(files, plan, target, shipped_until)

    def restore(self, point: RecoveryPoint, output: Path) -> dict[str, int]:
        """Write the database at `point` to a new file, check its integrity, and return each table's row count.

        Raises MatriarchError, leaving no file.
        """
        self._run(["restore", "-txid", f"{point.transaction:016x}", "-o", str(output)], RESTORE_TIMEOUT)
        subject = f"The database as of {timestamp(point.time)}"
        try:
            with translate_errors(subject), contextlib.closing(open_copy(output, self.stop)) as connection:
                connection.drop_modules(None)  # virtual tables may need the application's extensions
                require_intact(connection, subject)
                return row_counts(connection)
        except BaseException:
            output.unlink()
            raise

    def _run(self, arguments: list[str], timeout: float) -> Any:
        with scratch_folder() as folder:
            # Litestream selects the store by a database path, which need not exist.
            database = Path(folder, "app.db")
            file = Path(folder, "litestream.yml")
            file.write_text(json.dumps(config.restore_config(self.store, database)))
            command = [str(self.program), *arguments, "-json", "-no-expand-env", "-config", str(file), str(database)]
            env = config.environment(self.store)
            with ChildProcess[str](
                command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
            ) as child:
                try:
                    output, errors = self._wait(child, timeout)
                finally:
                    child.kill()
        if child.returncode:
            raise _explain(errors.strip().rpartition("\n")[2][-_MAX_ERROR_LENGTH:] or f"exit code {child.returncode}")
        return json.loads(output)

    def _wait(self, child: subprocess.Popen[str], timeout: float) -> tuple[str, str]:
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            try:
                return child.communicate(timeout=0.5)
            except subprocess.TimeoutExpired:
                self.stop.check()
        raise Unavailable(f"Litestream did not finish within {timeout:.0f} seconds.", reason=Reason.STORE_UNAVAILABLE)


def _explain(message: str) -> Exception:
    """Classify an error of Litestream, which has only one exit code."""
    if "no space left" in message:
        return Refused(f"The volume is too small for the restore; enlarge it. {message}", reason=Reason.NO_ROOM)
    if any(word in message for word in ("checksum", "decode", "decompress", "invalid ltx")):
        text = f"A shipped file is damaged; restore a backup. {message}"
        return Corrupt(text, reason=Reason.OBJECT_CORRUPT, blame=blame_for(message))  # It also quotes the system.
    kind = _NoPlanError if "no matching backup files" in message else Unavailable
    return kind(f"Litestream could not read the store. {message}", reason=Reason.STORE_UNAVAILABLE)


def _parse_files(files: list[dict[str, Any]]) -> list[ShippedFile]:
    return [
        ShippedFile(f["level"], int(f["min_txid"], 16), int(f["max_txid"], 16), datetime.fromisoformat(f["timestamp"]))
        for f in files
    ]
