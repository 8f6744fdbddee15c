"""Find a superuser's name in the files of a server that is not running.

A temporary server needs one to log in. It is not always `postgres`: Docker's image names it after POSTGRES_USER.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from pathlib import Path

from matriarch.postgres.lsn import PAGE_SIZE

DEFAULT_SUPERUSER = "postgres"

_PG_AUTHID = 1260
_MAP_HEADER = struct.Struct("=4xi")  # the number of entries in pg_filenode.map
_MAP_ENTRY = struct.Struct("=II")  # OID, file number
_PAGE_HEADER = struct.Struct("=12xH10x")  # pd_lower, the end of the line pointers
_TUPLE_HEADER = struct.Struct("=4xI14xB")  # xmax, the offset of the columns
_ROLE = struct.Struct("=I64s?3x?")  # oid, rolname, rolsuper, rolcanlogin
_LINE_IN_USE = 1


def find_superuser(data: Path) -> str:
    """Prefer the oldest role that may log in. It is the least likely to be dropped by the WAL that follows."""
    try:
        roles = list(_superusers(_catalog_file(data).read_bytes()))
    except (OSError, struct.error):  # The server's start reports damaged files.
        return DEFAULT_SUPERUSER
    return min(roles)[2] if roles else DEFAULT_SUPERUSER


def _catalog_file(data: Path) -> Path:
    """VACUUM FULL gives pg_authid another file."""
    content = (data / "global" / "pg_filenode.map").read_bytes()
    (count,) = _MAP_HEADER.unpack_from(content)
    entries = content[_MAP_HEADER.size :][: count * _MAP_ENTRY.size]
    files = dict(_MAP_ENTRY.iter_unpack(entries))
    return data / "global" / str(files.get(_PG_AUTHID, _PG_AUTHID))


def _superusers(heap: bytes) -> Iterator[tuple[bool, int, str]]:
    """Yield whether the row may have been deleted or replaced, the role's OID, and its name."""
    for start in range(0, len(heap), PAGE_SIZE):
        page = heap[start : start + PAGE_SIZE]
        (lower,) = _PAGE_HEADER.unpack_from(page)
        for (pointer,) in struct.iter_unpack("=I", page[_PAGE_HEADER.size : lower]):
            offset = pointer & 0x7FFF
            if (pointer >> 15) & 3 != _LINE_IN_USE:
                continue
            xmax, columns = _TUPLE_HEADER.unpack_from(page, offset)
            oid, name, is_superuser, can_log_in = _ROLE.unpack_from(page, offset + columns)
            if is_superuser and can_log_in:
                yield bool(xmax), oid, name.rstrip(b"\0").decode(errors="replace")
