"""Configure a restored directory so that a user can start it with `postgres -D` on any machine.

The backup contains the source's configuration, which does not work elsewhere. It refers to the libraries, certificates
and directories of the source's image, to synchronous standbys, to an archive, and to memory that may not be available.
Lines appended to postgresql.auto.conf, which overrides all other files, reset every setting that could prevent startup
or let the copy contact other systems. pg_hba.conf trusts all connections on the socket, which only the directory's
owner can reach.

The standalone reader in docs/recovery writes the same configuration, and a test compares the two. Cluster instances do
not use this module, because the agent configures them.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from matriarch.backup.postgresql.recovery.settings import lines
from matriarch.common.files import fsync
from matriarch.postgres.restore_marker import MAX_ORIGINS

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
    # The socket is in the data directory, which only its owner can enter. Another path might not exist after a move.
    "listen_addresses": "",
    "port": "5432",
    "unix_socket_directories": ".",
    "unix_socket_group": "",
    "unix_socket_permissions": "0700",
    "ssl": "off",
    "default_transaction_read_only": "off",  # The source may have had a full volume.
    "shared_preload_libraries": "",
    "session_preload_libraries": "",
    "local_preload_libraries": "",
    # An apply worker would consume changes that are meant for the source's subscriptions.
    "max_logical_replication_workers": "0",
    "max_wal_senders": "0",
    # Recovery needs limits as high as the source's. Without hot standby, that applies only to the two below.
    "hot_standby": "off",
    "max_replication_slots": str(MAX_ORIGINS),
    "max_prepared_transactions": "1000",
    "recovery_min_apply_delay": "0",
    "shared_buffers": "128MB",
    "min_dynamic_shared_memory": "0",
    "huge_pages": "off",
    # The source may use Linux-only values that other systems reject.
    "dynamic_shared_memory_type": "posix",
    "recovery_init_sync_method": "fsync",
    "effective_io_concurrency": "0",
    "maintenance_io_concurrency": "0",
    "logging_collector": "off",
    "log_destination": "stderr",
}
SETTINGS_SINCE_18 = {"max_active_replication_origins": str(MAX_ORIGINS), "io_method": "worker"}


def settings(recovery: Mapping[str, str], major: int) -> str:
    """Return the text to append to postgresql.auto.conf. `recovery` is the result of `settings.wanted`."""
    newer = SETTINGS_SINCE_18 if major >= 18 else {}
    return _BEGIN + "".join(f"{line}\n" for line in lines({**SETTINGS, **newer, **recovery})) + _END


def write_local_hba(root: Path) -> None:
    """Write a pg_hba.conf that admits only the directory's owner, and create postgresql.conf if necessary.

    Both files may be missing, because Debian's packages keep them outside the data directory.
    """
    if not (root / "postgresql.conf").exists():
        (root / "postgresql.conf").touch(mode=0o600)
    rules = root / "pg_hba.conf"
    before = root / "pg_hba.conf.source"
    if rules.exists():
        rules.rename(before)
    rules.touch(mode=0o600)
    rules.write_text(_HBA, encoding="utf-8")
    for path in (rules, before):
        if path.exists():
            fsync(path)
