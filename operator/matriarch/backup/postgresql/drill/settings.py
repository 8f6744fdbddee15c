"""Build the PostgreSQL settings for a temporary server, which ignores the source's configuration. Pure."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

from matriarch.postgres.config.preload import AT_START

_MAX_ERROR_LENGTH = 400  # characters
PORT = 5432  # Used only in the socket's name. Nothing listens on this TCP port.
_PREPARED_SPARE = 64  # Headroom for prepared transactions in the WAL, beyond the backup's setting.
_MIN_CONNECTIONS = 20
_MAX_CONNECTIONS = 100  # Only the work's own sessions connect, and each allowed one costs memory and a semaphore.
_MAX_LOCKS = 600_000  # The lock table must fit in the default memory of a Job.
_LOCKS_PER_TABLE = 20  # for its indexes, TOAST table, types and constraints
_LOCKS_OF_UNKNOWN_SOURCE = 100_000  # as with 100 connections and max_locks_per_transaction = 1000
NO_SESSION_LIBRARIES = {"session_preload_libraries": "", "local_preload_libraries": ""}
"""Sessions must set these too, because ALTER DATABASE and ALTER ROLE override the command line."""
NO_SCHEDULED_JOBS = {
    "cron.launch_active_jobs": "off",
    "timescaledb.max_background_workers": "0",
    "pg_net.batch_size": "0",
}
"""For libraries that the user preloads. Undo's hot standby must allow as many background workers as its source."""


def settings(socket_folder: str, prepared: int) -> Mapping[str, str]:
    """Return the settings for the command line, where they override every file and ALTER SYSTEM.

    `prepared` is max_prepared_transactions from pg_control. The server does not start with a lower value.
    """
    return {
        # Listen only on a socket, in a directory that only this user can enter.
        "listen_addresses": "",
        "port": str(PORT),
        "unix_socket_directories": socket_folder,
        "unix_socket_permissions": "0700",
        "ssl": "off",
        # Affect nothing outside: no archiving, standbys, subscriptions, or workers and triggers from the source.
        "archive_mode": "off",
        "primary_conninfo": "",
        "synchronous_standby_names": "",
        "max_wal_senders": "0",
        # An apply worker would add rows from after the recovery target, and the source would never receive them.
        "max_logical_replication_workers": "0",
        "max_worker_processes": "0",  # No extension can start a scheduler or any other background worker.
        "shared_preload_libraries": "",
        **NO_SESSION_LIBRARIES,
        "event_triggers": "off",
        # With hot standby, recovery would abort if the source allowed more connections than this server.
        "hot_standby": "off",
        "max_prepared_transactions": str(prepared + _PREPARED_SPARE),
        # Use few resources, and run only the drill's own work.
        "shared_buffers": "64MB",
        "maintenance_work_mem": "64MB",
        "huge_pages": "off",
        "dynamic_shared_memory_type": "posix",
        "autovacuum": "off",
        "jit": "off",
        "max_parallel_workers_per_gather": "0",
        "max_parallel_maintenance_workers": "0",
        # The log is read to explain a failure. It must not contain statements, which could include data.
        "logging_collector": "off",
        "log_destination": "stderr",
        "log_min_messages": "log",
        "log_min_error_statement": "panic",
        "log_statement": "none",
        "log_line_prefix": "",
        "lc_messages": "C",
    }


def lock_settings(source: Mapping[str, int], tables: int | None) -> dict[str, str]:
    """Return the connection limit, and a lock table at least as large as that of `source`, from pg_control.

    One transaction can use the whole table. A logical backup does not record the source's limits, so its number of
    `tables` decides.
    """
    connections = min(max(source["max_connections"], _MIN_CONNECTIONS), _MAX_CONNECTIONS)
    prepared = source["max_prepared_transactions"]
    processes = source["max_connections"] + source["max_worker_processes"] + source["max_wal_senders"] + prepared
    locks = source["max_locks_per_transaction"] * processes
    if tables is not None:
        locks = max(_LOCKS_OF_UNKNOWN_SOURCE, tables * _LOCKS_PER_TABLE)
    per_transaction = math.ceil(min(locks, _MAX_LOCKS) / (connections + prepared + _PREPARED_SPARE))
    return {"max_connections": str(connections), "max_locks_per_transaction": str(max(per_transaction, 64))}


def extension_settings(extensions: Mapping[str, Collection[str]]) -> dict[str, str]:
    """Return the settings without which the extensions, given by database, cannot be created or queried."""
    preload = [name for name in AT_START if any(name in installed for installed in extensions.values())]
    chosen = {"shared_preload_libraries": ",".join(preload)}
    if served := [database for database, installed in extensions.items() if "pg_cron" in installed]:
        chosen |= {"cron.database_name": served[0], "cron.launch_active_jobs": "off"}
    if "timescaledb" in preload:
        chosen["timescaledb.telemetry_level"] = "off"
    return chosen


def worker_settings(extensions: Mapping[str, Collection[str]], further_libraries: str, major: int) -> dict[str, str]:
    """Allow the worker that a migration's REPACK (CONCURRENTLY) needs, unless an extension could take it."""
    preload = extension_settings(extensions)["shared_preload_libraries"]
    is_free = preload in ("", "pgaudit") and not further_libraries
    return {"max_worker_processes": "1"} if major >= 19 and is_free else {}


HBA = "local all all trust\n"
"""Trust is safe here, because only this Pod's user can enter the socket's directory."""


def last_log_error(log: str) -> str:
    """Return the server's last FATAL and PANIC lines, or else its last line, truncated for a message."""
    lines = [line.strip() for line in log.splitlines() if line.strip()]
    ends = [line for line in lines if line.startswith(("FATAL:", "PANIC:")) and "not yet accepting" not in line]
    ends = [line for line in ends if "not accepting connections" not in line and "starting up" not in line]
    return " ".join(ends[-2:] or lines[-1:])[:_MAX_ERROR_LENGTH] or "no output"
