"""Connection strings from a replica cluster's designated primary to its source server.

The source is not a cluster member. It is addressed by host name instead of a Pod IP, and its credentials come from a
Secret that the user provides. The WAL receiver's string refers to a libpq service here too, so a promise revokes these
credentials along with the others. Pure.
"""

from __future__ import annotations

from collections.abc import Collection

from matriarch.postgres.conninfo import PATIENT, Upstream, pgpass_field, primary_conninfo, render_conninfo

_MAX_APPLICATION_NAME = 63  # PostgreSQL truncates a longer application_name
SOURCE_SERVICE = "matriarch_source"
SOURCE_ROLE = "matriarch_replica"
"""The role that a replica cluster uses when its source is a Matriarch cluster."""

FILES = ("ca.crt", "tls.crt", "tls.key", "password")
"""The keys that the Secret may contain. All are optional."""
PASS_FILE = "pgpass"  # noqa: S105 - a file name, not a password

# The timeouts are longer than between members, because the source may be at another site.
_TRANSPORT = {
    "connect_timeout": "5",
    "tcp_user_timeout": "15000",
    "keepalives": "1",
    "keepalives_idle": "5",
    "keepalives_interval": "2",
    "keepalives_count": "5",
}


def receiver_conninfo(upstream: Upstream) -> str:
    """Return a standby's `primary_conninfo` for a member or for the external source.

    The string for the source has no `dbname`, because logical slots are not synchronized between sites.
    """
    if not upstream.outside:
        return primary_conninfo(upstream)
    if not upstream.hostname:  # only the source's WAL archive is followed
        return ""
    return render_conninfo({"service": SOURCE_SERVICE, **_target(upstream, upstream.application_name)})


def source_tool_conninfo(
    upstream: Upstream, *, purpose: str, folder: str, present: Collection[str], database: str | None
) -> str:
    """Return a connection string for pg_basebackup, pg_rewind or psql. `present` lists the `FILES` in `folder`."""
    named = {
        **_target(upstream, f"{purpose} {upstream.application_name}"[:_MAX_APPLICATION_NAME]),
        **_TRANSPORT,
        **_keys(folder, present),
        "connect_timeout": "10",
        **(PATIENT if purpose == "clone" else {}),
    }
    return render_conninfo(named if database is None else {**named, "dbname": database})


def replication_conninfo(upstream: Upstream, *, purpose: str, folder: str, present: Collection[str]) -> str:
    """Return a connection string for replication protocol commands."""
    text = source_tool_conninfo(upstream, purpose=purpose, folder=folder, present=present, database=None)
    return f"{text} replication='true'"


def render_source_service(folder: str, present: Collection[str]) -> str:
    """Render the source's section of the service file."""
    entries = {**_TRANSPORT, **_keys(folder, present)}
    return f"[{SOURCE_SERVICE}]\n" + "".join(f"{key}={value}\n" for key, value in entries.items())


def render_pass_file(password: str) -> str:
    """Render a password file with one wildcard entry, which is safe because only the source connection uses it.

    Raise ValueError if the password contains a line break.
    """
    if "\n" in password or "\r" in password:
        msg = "the source's password has a line break in it"
        raise ValueError(msg)
    escaped = pgpass_field(password)
    return f"*:*:*:*:{escaped}\n"


def _target(upstream: Upstream, name: str) -> dict[str, str]:
    parameters = {
        "host": upstream.hostname,
        "port": str(upstream.port),
        "user": upstream.role,
        "sslmode": upstream.ssl_mode,
        "application_name": name,
    }
    return {**parameters, "hostaddr": upstream.address} if upstream.address else parameters


def _keys(folder: str, present: Collection[str]) -> dict[str, str]:
    parameters = {"gssencmode": "disable"}
    if "ca.crt" in present:
        parameters["sslrootcert"] = f"{folder}/ca.crt"
    if "tls.crt" in present and "tls.key" in present:
        parameters |= {"sslcert": f"{folder}/tls.crt", "sslkey": f"{folder}/tls.key"}
    if "password" in present:
        parameters["passfile"] = f"{folder}/{PASS_FILE}"
    return parameters


def is_external(user: str | None) -> bool:
    """Return whether a source with this replication role is not a Matriarch cluster, which admits only its own."""
    return user not in (None, SOURCE_ROLE)
