"""The libraries that PostgreSQL may preload. Pure.

A missing library keeps PostgreSQL from starting, so others than the default image's need `spec.image`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import PurePath
from typing import Literal

SYNC_WAIT = "matriarch_syncwait"
"""Matriarch's library that closes the connection when a wait for synchronous replication is cancelled. Without it,
PostgreSQL reports success with a warning.
"""

JSON_LOG = "matriarch_log"
"""Matriarch's library that writes PostgreSQL's log as JSON while `log_line_prefix` is empty, and counts errors. The
agent loads it if its image has it.
"""

SPACE_GUARD = "matriarch_space"
"""Matriarch's library that refuses or cancels statements that would use the volume's reserved space. The agent loads it
like `JSON_LOG`.
"""
RESERVED_SPACE = f"{SPACE_GUARD}.reserved"

GATE_LIBRARY = "matriarch_door"
"""Matriarch's connection gate library. While the file `CLOSED` exists in the data directory, it makes clients wait
after authentication instead of rejecting them.
"""
CLOSED = "matriarch.closed"
"""The file that closes the connection gate. If it is empty, clients wait. Otherwise they are rejected at once, as by a
server that is starting up. The content `closed` selects a separate error for a Restore in progress.
"""

GateMode = Literal["open", "waits", "refuses", "closed"]
"""The state of the connection gate.

- `open`: clients are admitted.
- `waits`: clients wait until the gate opens. Without the library, pg_hba.conf rejects them instead.
- `refuses`: clients are rejected, and should retry at once.
- `closed`: clients are rejected until an in-place Restore has finished.
"""

LIBRARIES = (
    "auth_delay",
    "auto_explain",
    "passwordcheck",
    "pg_prewarm",
    "pg_qualstats",
    "pg_stat_statements",
    "pgaudit",
)
"""The libraries allowed in `shared_preload_libraries`."""


SESSION_LIBRARIES = tuple(name for name in LIBRARIES if name not in ("pg_qualstats", "pgaudit"))
"""The libraries allowed in `session_preload_libraries`. The others load only at startup, and would fail every login."""

AT_START = ("timescaledb", "pg_cron", "pglogical", "pgaudit")
"""Extensions that cannot be created unless their library of the same name was loaded at server start."""

EXTENSION_LIBRARIES = {
    "timescaledb": "timescaledb",
    "pg_cron": "pg_cron",
    "pg_partman": "pg_partman_bgw",
    "pgaudit": "pgaudit",
}
"""The library that is preloaded while a database has the extension, in load order.

Apache AGE is loaded per database instead: its library makes DROP TABLE fail in every database that lacks the extension.
"""

JOB_SWITCHES = {
    "pg_cron": ("cron.launch_active_jobs", "off"),
    "pg_partman": ("pg_partman_bgw.dbname", ""),
    "timescaledb": ("timescaledb.max_background_workers", "0"),
}
"""For each extension that schedules jobs, the parameter and value that hold them."""
PAUSE_JOBS = dict(JOB_SWITCHES[name] for name in ("pg_cron", "pg_partman"))
"""The switches that need no restart. The image's edition of TimescaleDB cannot schedule jobs."""

PRELOAD_VARIABLE = "MATRIARCH_PRELOAD_LIBRARIES"
"""The environment variable with further libraries for temporary servers, such as a drill's."""

_MODULES = {
    **{name: name for name in (*LIBRARIES, "timescaledb", "pg_partman_bgw") if name != "pg_stat_statements"},
    **{name: name for name in ("credcheck", "pg_failover_slots", "pg_stat_kcache", "pg_wait_sampling")},
    "cron": "pg_cron",
    "squeeze": "pg_squeeze",
    "vchordrq": "vchord",
}
"""By the prefix of its parameters, each known library that does nothing unless it is preloaded.

Other prefixes belong to applications, or to libraries that are always loaded or load on first use.
"""


def split_by_presence(requested: Iterable[str], existing: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split the libraries that Matriarch wants to preload into those that the image has and those that it lacks.

    `existing` lists the files in PostgreSQL's library directory, and is empty if that could not be read.
    """
    installed = {PurePath(name).stem for name in existing}
    requested = tuple(requested)
    return tuple(w for w in requested if w in installed), tuple(w for w in requested if w not in installed)


def libraries(value: str) -> tuple[str, ...]:
    """Return the names in a `shared_preload_libraries` value, in order and without duplicates."""
    words = (word.strip().strip('"').strip() for word in value.split(","))
    return tuple(dict.fromkeys(word for word in words if word))


def library_name(entry: str) -> str:
    """Return the name of a library without its directory and suffix: `vchord` for `$libdir/vchord.so`."""
    return entry.rpartition("/")[2].removesuffix(".so")


def custom_libraries(parameters: Mapping[str, str]) -> tuple[str, ...]:
    """Return what a temporary server preloads for a custom image, whose extensions may not work otherwise.

    Known libraries are left out: the server chooses those by the extensions in its data.
    """
    standard = {*LIBRARIES, *AT_START, *EXTENSION_LIBRARIES.values(), "age", "citus"}
    custom = [entry for entry in _listed(parameters, "shared_preload_libraries") if library_name(entry) not in standard]
    # Instances load pg_stat_statements first, and libraries such as pg_stat_kcache depend on that.
    return ("pg_stat_statements", *custom) if custom else ()


def unloaded_module_advice(parameters: Mapping[str, str], for_extensions: Iterable[str] = ()) -> list[str]:
    """Return a sentence for each library that has parameters but is not loaded. PostgreSQL ignores those silently."""
    listed = (*_listed(parameters, "shared_preload_libraries"), *_listed(parameters, "session_preload_libraries"))
    loaded = {*for_extensions, *map(library_name, listed)}
    ignored: dict[str, list[str]] = {}
    for name in sorted(parameters):
        library = _MODULES.get(name.lower().partition(".")[0])
        if library is not None and library not in loaded:
            ignored.setdefault(library, []).append(name)
    return [
        f"{library} is not loaded, so PostgreSQL ignores {', '.join(names)}: {_how_to_load(library)}."
        for library, names in ignored.items()
    ]


def _how_to_load(library: str) -> str:
    if library in LIBRARIES:
        return f"add {library} to the parameter shared_preload_libraries"
    if library in EXTENSION_LIBRARIES.values():
        return "add its extension to a Database"
    return f"add {library} to the parameter shared_preload_libraries, with a spec.image that has it"


def _listed(parameters: Mapping[str, str], setting: str) -> tuple[str, ...]:
    return libraries(",".join(value for name, value in parameters.items() if name.lower() == setting))
