"""Render PostgreSQL's configuration files from the user's parameters and the failover protocol's requirements.

Two files are added to initdb's. `matriarch.conf` has the settings that change with the custom resource, and
`matriarch.stream.conf` has those that change with elections. The second is written during an election, so it depends on
no other input. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from matriarch.postgres.config.preload import JSON_LOG, RESERVED_SPACE, SPACE_GUARD, GateMode
from matriarch.postgres.standby_names import UNSATISFIABLE

MAIN_FILE = "matriarch.conf"
STREAM_FILE = "matriarch.stream.conf"

ISOLATION = "default_transaction_isolation"
SERIALIZABLE_WRITES = "matriarch.serializable"
"""Set on the coordinator of a sharded cluster. Its primary then defaults to SERIALIZABLE, which standbys reject."""

KB = 1 << 10
MB = 1 << 20
GB = 1 << 30

# A standby needs at least the primary's value of each; see `controldata.STANDBY_CRITICAL`.
SHARED_DEFAULTS = {
    "max_connections": 100,
    "max_worker_processes": 8,
    "max_wal_senders": 32,
    "max_prepared_transactions": 0,
    "max_locks_per_transaction": 64,
}

# Limits on objects stored in the data directory. PostgreSQL does not start if more exist than the limit allows.
_HOLDING = {"max_replication_slots": 32}
_ORIGINS = "max_active_replication_origins"

# Settings fixed by the protocol or the container. `matriarch.postgres.config.reserved_parameters` has the reasons shown
# to users who try to set them.
_OWNED = {
    "fsync": "on",
    "update_process_title": "on",  # the agent reads from the title which segment recovery is waiting for
    "full_page_writes": "on",
    "synchronous_commit": "on",
    "wal_level": "logical",  # allows change data capture without a restart, and costs little more than `replica`
    "hot_standby": "on",
    "hot_standby_feedback": "on",  # synchronized logical slots need old catalog rows; see ServerSettings.feedback
    "wal_log_hints": "on",  # pg_rewind needs this for imported data without checksums; checksums imply it
    "wal_retrieve_retry_interval": "100ms",  # the default of 5 s alone would exceed the failover time target
    "wal_receiver_status_interval": "1s",
    # Heartbeats and tcp_user_timeout detect a lost peer. A logical publisher can be silent for half a minute.
    "wal_receiver_timeout": "60s",
    "wal_sender_timeout": "5s",  # for members; Bootstrap gives logical consumers a longer timeout
    "wal_receiver_create_temp_slot": "off",
    "recovery_target_timeline": "latest",
    # Without a restore_command, PostgreSQL sees only the history files in pg_wal, which the agent keeps consistent with
    # the Lease. A failover also never waits for an archive. Only an instance that follows another site has a
    # restore_command; see StreamSettings.
    "restore_command": "",
    "restart_after_crash": "off",  # the agent chooses between a local restart and an election
    "allow_alter_system": "off",
    "logging_collector": "off",
    "log_destination": "stderr",
    "ssl": "on",
    "password_encryption": "scram-sha-256",
    "unix_socket_permissions": "0700",
}

# For these, 0 makes PostgreSQL choose a size at startup. A reload would then treat the 0 in the file as a change.
_CHOSEN = ("commit_timestamp_buffers", "subtransaction_buffers", "transaction_buffers")

ARCHIVE_RETRY = "5s"
"""`wal_retrieve_retry_interval` with a `restore_command`. Retries never stop, and each starts one or two processes."""

# Defaults that users can override.
_DEFAULTS = {
    "log_line_prefix": "%m [%p] %q%u@%d %a ",
    "ssl_min_protocol_version": "TLSv1.2",
    "log_lock_waits": "on",
    "log_timezone": "UTC",
    "timezone": "UTC",
    "tcp_keepalives_idle": "60",
    "tcp_keepalives_interval": "10",
    "tcp_keepalives_count": "6",
    "tcp_user_timeout": "60s",
    "max_replication_slots": str(_HOLDING["max_replication_slots"]),
    "superuser_reserved_connections": "4",  # for the agent's sessions, two of which are the canary's
    "reserved_connections": "4",  # lets backups and the agent connect when clients have used all other slots
    "huge_pages": "off",  # `try` causes SIGBUS if the node has huge pages but the Pod's limit allows none
    "dynamic_shared_memory_type": "sysv",  # a container's /dev/shm is 64 MB, too small for parallel queries
    "recovery_init_sync_method": "syncfs",  # opening every file after a crash takes seconds if there are many
    "jit": "off",  # the image does not include the JIT compiler
    "summarize_wal": "on",  # needed for incremental backups; see docs/decisions/backup-engine.md for the cost
}

Archive = Literal["off", "ready", "on"]
"""The WAL archiving mode. `on` sends completed segments to the archiver. `ready` archives nothing yet, but can change
to `on` without a restart.
"""

# `archive_mode` is `always` so that a replica keeps each completed segment until it is archived, and the archive has no
# gap after a failover. `archive_timeout` bounds the number of slices of the open segment
# (`backup/postgresql/wal_archive/open_segment.py`).
#
# The command is `/bin/true` because an empty one would retain WAL until the volume is full. That would happen in mode
# `ready`, and between disabling archiving and the restart that turns `archive_mode` off.
_ARCHIVE: Mapping[Archive, Mapping[str, str]] = {
    "on": {
        "archive_mode": "always",
        "archive_command": "/usr/local/bin/matriarch-wal push %p %f",
        "archive_timeout": "20min",
    },
    "ready": {"archive_mode": "always", "archive_command": "/bin/true", "archive_timeout": "0"},
    "off": {"archive_mode": "off", "archive_command": "/bin/true", "archive_timeout": "0"},
}

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)?")


@dataclass(frozen=True, slots=True)
class ServerSettings:
    """The settings of one instance's PostgreSQL server.

    `parameters` are the user's, already validated. `standby_names` is the value of `synchronous_standby_names` from the
    first start, and is never empty if durability is required (I5). `memory` is the container's limit and `volume` is
    the size of the data volume, both in bytes, or 0 if unknown.
    """

    parameters: Mapping[str, str] = field(default_factory=dict)
    standby_names: str = UNSATISFIABLE
    preload: tuple[str, ...] = ()
    memory: int = 0
    volume: int = 0
    standby_slots: tuple[str, ...] = ()  # initial `synchronized_standby_slots`, for logical consumers
    delay: int = 0  # seconds by which a standby delays replay
    feedback: bool = True  # `hot_standby_feedback`: the primary retains old rows that this standby needs
    read_only: bool = False  # set when the volume is full: transactions default to read-only
    reserved_bytes: int = 0  # the free space, with the ballast, that statements must leave
    summarize: bool = True  # `summarize_wal`: track changed pages, and retain WAL until it is summarized
    superuser_access: bool = False
    client_rules: tuple[str, ...] = ()  # the user's lines of pg_hba.conf, already normalized
    archive: Archive = "off"
    use_archive_timeout: bool = True  # use `archive_timeout` to archive partly filled segments
    gate: GateMode = "open"  # the connection gate, which does not apply to the cluster's own connections
    listen_addresses: str = "*"
    port: int = 5432
    system_user: str = "postgres"  # the OS user of the agent and PostgreSQL in the image


@dataclass(frozen=True, slots=True)
class StreamSettings:
    """The settings that elections change. An empty `primary_conninfo` means that there is no upstream to stream from.

    `standby_slots` are the voters' physical slots that must confirm a change before the consumer of a failover slot
    receives it. `restore_command` is set only on an instance that follows another site's archive.
    """

    standby_names: str = UNSATISFIABLE
    primary_conninfo: str = ""
    primary_slot_name: str = ""
    standby_slots: tuple[str, ...] = ()
    restore_command: str = ""


def render_main(
    settings: ServerSettings,
    *,
    instance: str,
    socket_dir: str,
    tls_folder: str,
    floors: Mapping[str, int] | None = None,
    standby: bool = False,
) -> str:
    """Render matriarch.conf. `floors` are the minimum limits that the data directory or control file requires."""
    values = {**_DEFAULTS, **computed_sizes(settings)}
    if JSON_LOG in settings.preload:
        values["log_line_prefix"] = ""  # selects JSON
    values.update({name.lower(): value for name, value in settings.parameters.items()})
    for name in _CHOSEN:
        if re.fullmatch(r"\s*0+\s*[a-zA-Z]*\s*", values.get(name, "")):
            del values[name]
    values.update(_shared(settings.parameters, floors or {}))
    if floors and _ORIGINS in floors:  # PostgreSQL 18: by default, as many as on 17, where the slots' limit applies
        desired = _integer(values.get(_ORIGINS), int(values["max_replication_slots"]))
        values[_ORIGINS] = str(max(desired, floors[_ORIGINS]))
    values.update(_OWNED)
    values.update(_ARCHIVE[settings.archive])
    if not settings.use_archive_timeout:
        values["archive_timeout"] = "0"
    elif settings.archive == "on" and "archive_timeout" in settings.parameters:
        values["archive_timeout"] = settings.parameters["archive_timeout"]
    values.update(
        {
            "cluster_name": instance,
            "listen_addresses": settings.listen_addresses,
            "port": str(settings.port),
            "unix_socket_directories": socket_dir,
            "ssl_cert_file": f"{tls_folder}/server.crt",
            "ssl_key_file": f"{tls_folder}/server.key",
            "ssl_ca_file": f"{tls_folder}/ca.crt",
        }
    )
    if settings.delay:
        values["recovery_min_apply_delay"] = f"{settings.delay}s"
        # These limits count from when the WAL arrived, so with a delay they would expire before it is replayed.
        values["max_standby_streaming_delay"] = values["max_standby_archive_delay"] = "-1"
    if standby and values.get(SERIALIZABLE_WRITES) == "on":
        values.pop(ISOLATION, None)
    if not settings.feedback:
        values["hot_standby_feedback"] = "off"
    if SPACE_GUARD in settings.preload:
        values[RESERVED_SPACE] = _megabytes(settings.reserved_bytes)
    if settings.read_only:
        values["default_transaction_read_only"] = "on"
    if settings.read_only and settings.archive == "on":
        values["wal_recycle"] = "off"  # a recycled segment frees no space, so writes would stay stopped
    if settings.read_only or not settings.summarize:
        values["summarize_wal"] = "off"  # on a full volume, WAL would be retained for summaries that cannot be written
    libraries = (*settings.preload, *_list(values.get("shared_preload_libraries", "")))
    in_order = sorted(dict.fromkeys(libraries), key=lambda name: name != "citus")  # Citus must be loaded first
    values["shared_preload_libraries"] = ",".join(in_order)
    return _render(values) + f"include '{STREAM_FILE}'\n"


def render_stream(stream: StreamSettings) -> str:
    """Render matriarch.stream.conf."""
    return _render(
        {
            "synchronous_standby_names": stream.standby_names,
            "primary_conninfo": stream.primary_conninfo,
            "primary_slot_name": stream.primary_slot_name,
            # Unless the upstream is this cluster's primary, the slot sync worker would log an error each time the
            # postmaster starts it. `dbname` is set only for that worker, so it indicates this case.
            "sync_replication_slots": "on" if " dbname=" in stream.primary_conninfo else "off",
            "synchronized_standby_slots": ",".join(stream.standby_slots),
            **(
                {"restore_command": stream.restore_command, "wal_retrieve_retry_interval": ARCHIVE_RETRY}
                if stream.restore_command
                else {}
            ),
        }
    )


def setting_line(main: str, name: str) -> str | None:
    """Return the line that sets `name` in the output of `render_main()`, or None if there is none."""
    return next((line for line in main.splitlines() if line.startswith(f"{name.lower()} = ")), None)


def differing(first: str, second: str) -> list[str]:
    """Return the names of the parameters that differ between two outputs of `render_main()`."""
    lines = set(first.splitlines()) ^ set(second.splitlines())
    return sorted({line.partition(" = ")[0] for line in lines})


def parse_stream(text: str) -> StreamSettings:
    """Parse the output of `render_stream()`. Raise ValueError for anything else."""
    values: dict[str, str] = {}
    for line in text.splitlines():
        if line.startswith("#"):
            continue
        match = re.fullmatch(r"([a-z_]+) = '(.*)'", line)
        if match is None:
            msg = f"invalid line in {STREAM_FILE}: {line!r}"
            raise ValueError(msg)
        values[match[1]] = re.sub(r"''|\\(.)", lambda m: m[1] or "'", match[2])
    try:
        return StreamSettings(
            values["synchronous_standby_names"],
            values["primary_conninfo"],
            values["primary_slot_name"],
            tuple(_list(values.get("synchronized_standby_slots", ""))),  # missing in files from earlier releases
            values.get("restore_command", ""),
        )
    except KeyError as error:
        msg = f"{STREAM_FILE} lacks {error}"
        raise ValueError(msg) from error


_INITDB = re.compile(r"\s*(datestyle|timezone|log_timezone|default_text_search_config|lc_\w+)\s*[=\s]", re.IGNORECASE)


def include_main(postgresql_conf: str) -> str:
    """Return a postgresql.conf that keeps initdb's locale and time zone settings and then includes matriarch.conf.

    All other lines are dropped. A clone of an externally managed server can refer to files that do not exist here,
    which would keep PostgreSQL from starting, and can have settings that do not appear in the spec.
    """
    initdb_lines = [line for line in postgresql_conf.splitlines() if _INITDB.match(line)]
    return "\n".join([*initdb_lines, f"include '{MAIN_FILE}'"]) + "\n"


def computed_sizes(settings: ServerSettings) -> dict[str, str]:
    """Compute memory and WAL settings from the container's resources, where PostgreSQL's defaults do not fit.

    Following the PostgreSQL manual (19.4 and 19.7), `shared_buffers` is a quarter of the memory and
    `effective_cache_size` is three quarters. `work_mem` lets every connection run one sort within another quarter.
    `max_wal_size` is at most an eighth of the volume, so that WAL does not fill a small volume.
    """
    sizes = {"max_slot_wal_keep_size": slot_limit(settings.volume)}
    memory = settings.memory
    if memory:
        connections = _integer(settings.parameters.get("max_connections"), SHARED_DEFAULTS["max_connections"])
        sizes["shared_buffers"] = _clamp(memory // 4, 16 * MB, 64 * GB)
        sizes["effective_cache_size"] = max(memory // 4 * 3, 16 * MB)
        sizes["maintenance_work_mem"] = _clamp(memory // 16, 16 * MB, GB)
        sizes["work_mem"] = _clamp(memory // 4 // max(connections, 1), 4 * MB, 256 * MB)
    # A former primary is rewound from the last checkpoint before the fork. Its own shutdown would recycle that WAL.
    sizes["wal_keep_size"] = _clamp(settings.volume // 16, 48 * MB, 512 * MB) if settings.volume else 512 * MB
    if settings.volume or memory:
        available = settings.volume // 8 if settings.volume else GB
        sizes["max_wal_size"] = _clamp(min(available, max(memory, GB)), 64 * MB, 16 * GB)
        sizes["min_wal_size"] = max(sizes["max_wal_size"] // 4, 32 * MB)
    return {name: _megabytes(size) if size >= MB else f"{size // KB}kB" for name, size in sizes.items()}


def slot_limit(volume: int) -> int:
    """Return the bytes of WAL that slots may retain: a fifth of the volume, so an unavailable member cannot fill it.

    The minimum of four segments lets a member catch up after its Pod restarts under load.
    """
    largest_setting = (2**31 - 1) * MB  # Some network file systems report exabytes.
    return _clamp(volume // 5, 64 * MB, largest_setting) if volume else 4 * GB


def is_raised_by_floors(parameters: Mapping[str, str], floors: Mapping[str, int]) -> bool:
    """Return whether any limit must stay above the requested value because of `floors`.

    This happens if the primary's last known value is higher, or the data directory holds more objects than requested.
    The configuration must be rewritten once the primary's lower value has been replayed or the surplus is gone.
    """
    return any(floors.get(name, 0) > value for name, value in _wanted(parameters).items())


def lower_than_primary(running: Mapping[str, int], floors: Mapping[str, int]) -> tuple[str, ...]:
    """Return the settings that are lower on a standby than on its primary, which pauses replay until a restart."""
    return tuple(name for name in SHARED_DEFAULTS if running.get(name, 0) < floors.get(name, 0))


def _wanted(parameters: Mapping[str, str]) -> dict[str, int]:
    return {name: _integer(parameters.get(name), default) for name, default in (SHARED_DEFAULTS | _HOLDING).items()}


def _shared(parameters: Mapping[str, str], floors: Mapping[str, int]) -> dict[str, str]:
    return {name: str(max(value, floors.get(name, 0))) for name, value in _wanted(parameters).items()}


def _render(values: Mapping[str, str]) -> str:
    lines = ["# Written by Matriarch; changes are overwritten.\n"]
    for name in sorted(values):
        if not _NAME.fullmatch(name) or re.search(r"[\r\n\0]", values[name]):
            msg = f"invalid parameter: {name!r}"
            raise ValueError(msg)
        escaped = values[name].replace("\\", "\\\\").replace("'", "''")
        lines.append(f"{name} = '{escaped}'\n")
    return "".join(lines)


def _list(value: str) -> list[str]:
    return [word.strip().strip('"') for word in value.split(",") if word.strip()]


def _integer(text: str | None, default: int) -> int:
    try:
        return int(text) if text is not None else default
    except ValueError:
        return default


def _clamp(value: int, low: int, high: int) -> int:
    return max(low, min(value, high))


def _megabytes(size: int) -> str:
    return f"{size // MB}MB"
