"""Find out what a former primary site committed that its successor lacks. Pure.

After a forced promotion, the old site always has WAL beyond the fork: at least its own shutdown checkpoint, and the
commits of the agent's canary. Only the records show whether a user has anything to save.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import IntEnum

from matriarch.postgres.timeline import Switch, WalPosition

_FIRST_USER_FILE = 16384  # FirstNormalObjectId
_LARGE_OBJECTS = 2613  # a catalog that holds users' data
_RECORD = re.compile(r"rmgr: (?P<manager>\w+) .*? tx: +(?P<xid>\d+), .*? desc: (?P<description>.*)")
_FILE = re.compile(r"blkref #\d+: rel \d+/\d+/(\d+)")
_SUBTRANSACTIONS = re.compile(r"; subxacts:((?: \d+)+)")
_NEXT_XID = re.compile(r"RUNNING_XACTS nextXid (\d+)|CHECKPOINT_SHUTDOWN .*?; xid \d+:(\d+)")
_CANARY = 'MESSAGE transactional, prefix "matriarch"'


class UnsharedWrites(IntEnum):
    """Ordered by how much a user has to check."""

    NONE = 0
    CATALOGS = 1
    UNKNOWN = 2
    TABLES = 3


def fork_lsn(end: WalPosition, own_line: Sequence[Switch], source_line: Sequence[Switch]) -> int:
    """Return where the history that leads to `end` leaves that of the source."""
    unshared = set(own_line) ^ set(source_line)
    return min([end.lsn, *(switch.lsn for switch in unshared)])


class RecordTally:
    """Reads the lines of `pg_waldump` from the fork onwards."""

    def __init__(self) -> None:
        self.found = UnsharedWrites.NONE
        self._wrote_tables: set[int] = set()
        self._canaries: set[int] = set()
        self._first_new_xid: int | None = None  # This and later transactions have no records before the fork.

    def add(self, line: str) -> None:
        if self.found is UnsharedWrites.TABLES or (record := _RECORD.match(line)) is None:
            return
        xid = int(record["xid"])
        description = record["description"]
        if record["manager"] == "Transaction" and description.startswith(("COMMIT", "PREPARE")):
            self.found = max(self.found, self._commit(xid, description))
        elif description.startswith(_CANARY):
            self._canaries.add(xid)
        elif xid and any(_is_user_data(int(file)) for file in _FILE.findall(description)):
            self._wrote_tables.add(xid)
        elif self._first_new_xid is None and (next_xid := _NEXT_XID.match(description)):
            self._first_new_xid = int(next_xid[1] or next_xid[2])

    def _commit(self, xid: int, description: str) -> UnsharedWrites:
        subtransactions = _SUBTRANSACTIONS.search(description)
        xids = {xid, *map(int, subtransactions[1].split() if subtransactions else ())}
        if not xids.isdisjoint(self._wrote_tables):
            return UnsharedWrites.TABLES
        if xid in self._canaries:
            self._canaries.remove(xid)
            return UnsharedWrites.NONE
        # An older transaction may have written its rows before the fork. COMMIT PREPARED has no ID of its own.
        is_new = xid != 0 and self._first_new_xid is not None and (xid - self._first_new_xid) % 2**32 < 2**31
        return UnsharedWrites.CATALOGS if is_new else UnsharedWrites.UNKNOWN


def _is_user_data(file: int) -> bool:
    return file >= _FIRST_USER_FILE or file == _LARGE_OBJECTS
