"""Check the WAL inside a restored backup, which PostgreSQL replays without asking a restore_command."""

from __future__ import annotations

from pathlib import Path

from matriarch.backup.postgresql.wal_archive.unreplayable import cut_before, find_unreplayable
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import PAGE_SIZE, parse_lsn, segment_start
from matriarch.repository.manifest_body import Body


def guard_own_wal(pgdata: Path, body: Body) -> None:
    """End it before a record that cannot be replayed. Raises Refused if the backup needs that record. This blocks."""
    physical = body.physical
    assert physical is not None
    start = parse_lsn(physical.start_lsn)
    stop = parse_lsn(physical.stop_lsn)
    previous_page = b""
    for path in sorted((pgdata / "pg_wal").glob("[0-9A-F]" * 24)):
        address = segment_start(path.name, physical.wal_segment_size)
        data = path.read_bytes()
        record = find_unreplayable(address, data, previous_page, since=start)
        previous_page = data[-PAGE_SIZE:]
        if record is None:
            continue
        if record.lsn < stop:
            raise Refused(
                f"{record} That happened while {body.name} was taken, so it cannot be restored. Choose another backup.",
                reason=Reason.WAL_NOT_REPLAYABLE,
            )
        with path.open("r+b") as file:  # The last segment also has WAL from after the backup.
            file.write(cut_before(record, address, data))
