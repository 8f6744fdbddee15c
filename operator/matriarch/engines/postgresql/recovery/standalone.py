"""A restored directory that a person's PostgreSQL starts by `postgres -D`, on any machine.

The source's configuration is in the backup, and is of no use elsewhere: it names libraries, certificates and folders of
its image, standbys that commits would wait for, an archive, and memory that is not here. So the last lines of
postgresql.auto.conf, which count more than every other file, take back what could keep the copy from starting or let it
reach out; and pg_hba.conf lets in whoever reaches the socket, which is the owner of the directory alone. The reader in
docs/recovery writes the same, and a test compares the two. Not for instances, which get their settings from the agent.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from matriarch.engines.postgresql.recovery.settings import lines
from matriarch.postgres.restore_marker import ORIGINS

_BEGIN = """
# BEGIN restored copy: with these lines it starts on any machine, for its owner alone, and reaches nothing outside.
# To keep the server: disable its subscriptions; make postgresql.conf and pg_hba.conf right for where it is now (the
# source's rules are in pg_hba.conf.source); then delete all from BEGIN to END, and restart.
"""
_END = "# END restored copy\n"

_HBA = """\
# Written by the restore; the source's rules are in pg_hba.conf.source. Only for the socket that postgresql.auto.conf
# puts into this directory: do not keep this line when you delete the lines there.
local all all trust
"""

SETTINGS = {
    # In the data directory, which nobody else may enter; a path of its own would not be there after a move.
    "listen_addresses": "",
    "port": "5432",
    "unix_socket_directories": ".",
    "unix_socket_group": "",
    "unix_socket_permissions": "0700",
    "ssl": "off",
    "default_transaction_read_only": "off",  # as on a full volume
    "shared_preload_libraries": "",
    "session_preload_libraries": "",
    "local_preload_libraries": "",
    # An apply worker would take changes away from the subscriptions of the source.
    "max_logical_replication_workers": "0",
    "max_wal_senders": "0",
    # Recovery needs as much room as the source had; without hot standby only for these two.
    "hot_standby": "off",
    "max_replication_slots": str(ORIGINS),
    "max_prepared_transactions": "1000",
    "recovery_min_apply_delay": "0",
    "shared_buffers": "128MB",
    "min_dynamic_shared_memory": "0",
    "huge_pages": "off",
    # What Linux has and others refuse.
    "dynamic_shared_memory_type": "posix",
    "recovery_init_sync_method": "fsync",
    "effective_io_concurrency": "0",
    "maintenance_io_concurrency": "0",
    "logging_collector": "off",
    "log_destination": "stderr",
}


def settings(recovery: Mapping[str, str]) -> str:
    """The end of postgresql.auto.conf. `recovery`: what `recovery.wanted` says."""
    return _BEGIN + "".join(f"{line}\n" for line in lines({**SETTINGS, **recovery})) + _END


def let_in(root: Path) -> None:
    """The owner, and nobody else. Both files may be missing: Debian's packages keep them outside of the data."""
    if not (root / "postgresql.conf").exists():
        (root / "postgresql.conf").touch(mode=0o600)
    rules, before = root / "pg_hba.conf", root / "pg_hba.conf.source"
    if rules.exists():
        rules.rename(before)
    rules.touch(mode=0o600)
    rules.write_text(_HBA, encoding="utf-8")
    for path in (rules, before):
        if path.exists():
            with path.open("rb") as file:
                os.fsync(file.fileno())
