"""Names, connection strings and the service file for connections between the instances of a cluster.

A WAL receiver's `primary_conninfo` refers to a libpq service. The service file and the client key are in a separate
directory, which a promise empties. After that no new receiver can connect, however late it starts. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

_MAX_APPLICATION_NAME = 63  # PostgreSQL truncates a longer application_name
STREAM_ROLE = "matriarch_stream"
CLONE_ROLE = "matriarch_clone"
PATIENT = {"options": "-c wal_sender_timeout=60s"}
"""Connection options for clones. The server's own `wal_sender_timeout` is meant for members and is much shorter."""
REWIND_ROLE = "matriarch_rewind"

STREAM_SERVICE = "matriarch_stream"
SERVICE_FILE = "pg_service.conf"

SLOT_PREFIX = "matriarch_"
SITE_SLOT_PREFIX = "matriarch_site_"  # slots that keep WAL for replica clusters
SEARCH_SLOT_PREFIX = "matriarch_search_"  # the logical slots of SearchIndexes

_PARAMETER = re.compile(r"\s*(\w+)\s*=\s*(?:'((?:\\.|[^\\'])*)'|(?!')((?:\\.|[^\\\s])*))\s*", re.DOTALL | re.ASCII)

# These settings detect a dead node within five seconds.
_TRANSPORT = {
    "connect_timeout": "2",
    "tcp_user_timeout": "5000",
    "keepalives": "1",
    "keepalives_idle": "2",
    "keepalives_interval": "1",
    "keepalives_count": "3",
}


@dataclass(frozen=True, slots=True)
class Upstream:
    """The server to stream, clone or rewind from.

    - `address` is the IP address to connect to, and `hostname` is the name that the certificate must have. No DNS
      lookup takes place.
    - `slot` and `application_name` identify this member on that server.
    - `role` is used for streaming. `clone()` and `rewind()` use their own roles.
    - `copies_slots` means that the upstream is a primary, whose logical slots are synchronized.
    - `outside` means that the upstream is not a cluster member (see `matriarch.postgres.source_conninfo`). `hostname`
      is then resolved, `address` and `slot` may be empty, and `role` is used for everything.
    - `restore_command` fetches the WAL that the upstream cannot send, or all WAL if `hostname` is empty.
    """

    instance: str
    address: str
    hostname: str
    slot: str
    application_name: str
    role: str = STREAM_ROLE
    port: int = 5432
    copies_slots: bool = True
    outside: bool = False
    ssl_mode: str = "verify-full"
    restore_command: str = ""


def application_name(instance: str, incarnation: str) -> str:
    """Return a voter's name in `pg_stat_replication` and `synchronous_standby_names`.

    Raise ValueError if it is longer than 63 bytes.
    """
    name = f"{instance}-{incarnation}"
    if len(name.encode()) > 63:
        msg = f"{name!r} is longer than PostgreSQL's limit of 63 bytes for an application_name"
        raise ValueError(msg)
    return name


def slot_name(instance: str) -> str:
    """Return the name of the physical slot that every member keeps for `instance`: `matriarch_2` for `orders-2`.

    The number is unique within a cluster and always fits. Raise ValueError if `instance` is not an instance name.
    """
    _, _, number = instance.rpartition("-")
    if not number.isdecimal():
        msg = f"invalid instance name: {instance!r}"
        raise ValueError(msg)
    return SLOT_PREFIX + number


def render_conninfo(parameters: Mapping[str, str]) -> str:
    """Render a libpq keyword/value connection string, with every value quoted."""
    return " ".join(f"{key}={conninfo_value(value)}" for key, value in parameters.items())


def parse_conninfo(text: str) -> dict[str, str]:
    """Parse a libpq keyword/value connection string. The result is empty for any other text, such as a URL."""
    parameters = {}
    position = 0
    while match := _PARAMETER.match(text, position):
        key, quoted, bare = match.groups("")
        parameters[key] = re.sub(r"\\(.)", r"\1", quoted or bare, flags=re.DOTALL)
        position = match.end()
    return parameters if position == len(text) else {}


def primary_conninfo(upstream: Upstream) -> str:
    """Return a standby's `primary_conninfo`.

    The text differs for each upstream, so a reload is enough to make PostgreSQL switch. `dbname` is for the slot sync
    worker, which reads it only from this setting and not from the service file.
    """
    target = {"service": STREAM_SERVICE, **_target(upstream, upstream.application_name)}
    return render_conninfo({**target, "dbname": "postgres"} if upstream.copies_slots else target)


def tool_conninfo(upstream: Upstream, *, role: str, database: str | None, purpose: str, tls_folder: str) -> str:
    """Return a connection string for pg_basebackup or pg_rewind.

    It uses the tool's own role, and an application name that never counts towards a quorum (S7).
    """
    target = _target(upstream, f"{purpose} {upstream.application_name}"[:_MAX_APPLICATION_NAME])
    named = {**target, **_TRANSPORT, **_tls(tls_folder), "user": role, "connect_timeout": "10"}
    if role == CLONE_ROLE:  # Unlike a standby, a clone cannot reconnect, and its disk may stall briefly.
        named |= PATIENT
    return render_conninfo(named if database is None else {**named, "dbname": database})


def render_service(folder: str) -> str:
    """Render the service file with the TLS and TCP settings. `folder` has tls.crt, tls.key and server-ca.crt."""
    entries = {"user": STREAM_ROLE, **_TRANSPORT, **_tls(folder)}
    for key, value in entries.items():
        if re.search(r"[\r\n]", value):
            msg = f"{key} contains a line break, which a service file does not allow"
            raise ValueError(msg)
    return f"[{STREAM_SERVICE}]\n" + "".join(f"{key}={value}\n" for key, value in entries.items())


def _target(upstream: Upstream, name: str) -> dict[str, str]:
    return {
        "host": upstream.hostname,
        "hostaddr": upstream.address,
        "port": str(upstream.port),
        "application_name": name,
    }


def _tls(folder: str) -> dict[str, str]:
    return {
        "sslmode": "verify-full",
        "sslrootcert": f"{folder}/server-ca.crt",
        "sslcert": f"{folder}/tls.crt",
        "sslkey": f"{folder}/tls.key",
        "gssencmode": "disable",
    }


def conninfo_value(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"


def pgpass_field(value: str) -> str:
    """Escape one field of a line in a password file."""
    return value.replace("\\", "\\\\").replace(":", "\\:")
