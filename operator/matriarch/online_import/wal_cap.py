"""Decide how much WAL an import's slot may retain.

The slot retains all WAL during the initial copy, which takes longer for a larger database. SQL cannot report a server's
free space, so the default follows the server's own limit for slots, or else the size of the database.
"""

from __future__ import annotations

from matriarch.online_import.model import Options
from matriarch.online_import.side import Side

# pg_database_size would visit every file at every poll.
_FACTS = """
    SELECT (SELECT sum(greatest(relpages, 0))::bigint FROM pg_class) * current_setting('block_size')::bigint,
           pg_size_bytes(current_setting('max_slot_wal_keep_size'))
"""


def default_wal_cap(least: int, database_bytes: int, server_limit: int) -> int:
    """`server_limit` is negative if there is none. A fifth allows for 25 MB/s of WAL during a copy at 125 MB/s."""
    return max(least, server_limit if server_limit >= 0 else database_bytes // 5)


async def read_wal_cap(side: Side, options: Options) -> int | None:
    if options.max_retained_bytes is None or not options.scales_wal_cap:
        return options.max_retained_bytes
    ((database_bytes, server_limit),) = await side.session.fetch(_FACTS)
    return default_wal_cap(options.max_retained_bytes, database_bytes, server_limit)
