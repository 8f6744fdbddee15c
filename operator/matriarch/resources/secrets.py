"""Build the Secrets for client credentials, certificates and keys. The caller supplies the secret values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from urllib.parse import quote

from matriarch.common import pki
from matriarch.decide.objects import secret_data
from matriarch.postgres.conninfo import pgpass_field
from matriarch.resources import names

if TYPE_CHECKING:  # The command uses this module, and is installed without pydantic.
    from matriarch.resources.blueprint import Blueprint, Object

# Detect a silently failed server: 2 s to connect, and 2 s for unacknowledged data.
_TRANSPORT = {
    "connect_timeout": "2",
    "tcp_user_timeout": "2000",
    "keepalives": "1",
    "keepalives_idle": "2",
    "keepalives_interval": "1",
    "keepalives_count": "2",
}
# libpq's connect timeout includes the login, which waits while the pooler holds its clients. `tcp_user_timeout` still
# detects a dead pooler.
_TO_POOLER = {**_TRANSPORT, "connect_timeout": "35"}
_JDBC = "sslmode=require&connectTimeout=2&tcpKeepAlive=true"
_POOLER_PREFIXES = {"rw": "pooler-", "ro": "pooler-ro-"}


def credentials(
    blueprint: Blueprint,
    name: str,
    *,
    user: str,
    database: str,
    password: str,
    authority: str,
    home: str | None = None,
    existing: Object | None = None,
) -> Object:
    """Build a Secret with the keys of `credential_data`. It has no owner, so it outlives the cluster."""
    pooler = blueprint.defaults.pooler
    suffixes = pooler.suffixes if pooler is not None and name == blueprint.app_secret else ()
    if pki.text(existing, "uri-libpq"):
        primary_only = is_primary_only(existing)  # its clients may have a libpq before 14, which rejects the value
    else:
        primary_only = blueprint.defaults.replica is None or not blueprint.defaults.replica.enabled
    login = Login(user, password, database)
    data = credential_data(
        blueprint.name, blueprint.namespace, login, authority, suffixes, home, primary_only=primary_only
    )
    return {**_secret(blueprint, name, {}, owned=False), "data": data}


def is_primary_only(secret: Object | None) -> bool:
    """Return whether the `uri-libpq` of a credentials Secret makes its clients reject a standby."""
    return "target_session_attrs=" in pki.text(secret, "uri-libpq")


def pooler_suffixes(secret: Object) -> list[str]:
    """Return the poolers for which a credentials Secret has keys."""
    return [suffix for suffix, prefix in _POOLER_PREFIXES.items() if f"{prefix}host" in secret["data"]]


def credential_data(
    cluster: str,
    namespace: str,
    login: Login,
    authority: str,
    poolers: Iterable[str],
    home: str | None = None,
    *,
    primary_only: bool = False,
) -> dict[str, str]:
    """Return the encoded `data` of a Secret with credentials in the common client formats.

    The plain `uri` has no parameters, because drivers disagree on them: asyncpg sends unknown keys to the server,
    SQLAlchemy passes them to the driver, and JDBC uses its own names. The server requires TLS, which most drivers try
    first by default. Node.js drivers do not, and node-postgres treats `sslmode=require` as a request to verify against
    the system CAs. They need `ca.crt` in their own settings, which no URI parameter here could replace.

    `uri-libpq`, `jdbc-uri` and `service` add timeouts that let a client notice a failover early. None of them requires
    a writable server, because a primary with a full volume would then be unreachable even for reading or freeing space.
    A standby itself rejects clients that were routed to it as the primary (`decide/instance/routing.py`). With
    `primary_only`, `uri-libpq` checks that too, in case kube-proxy is later than the standby expects.

    The keys that start with `pooler` connect through the pooler, which does not admit superusers. Those that start
    with `home` use the Service `home`, which follows the home writer of a multi-primary cluster.
    """
    host = names.write_host(cluster, namespace)
    port = "5432"
    target = {"target_session_attrs": "primary"} if primary_only else {}
    data = {
        "username": login.user,
        "user": login.user,
        "password": login.password,
        "dbname": login.database,
        "host": host,
        "port": port,
        "uri": login.uri(host),
        "uri-libpq": login.libpq(host, _TRANSPORT | target),
        "jdbc-uri": login.jdbc(host),
        "pgpass": login.pgpass(host),
        "service": login.service(cluster, host, _TRANSPORT),
        "ca.crt": authority,
    }
    routes = [(_POOLER_PREFIXES[suffix], names.pooler_service(cluster, suffix), _TO_POOLER) for suffix in poolers]
    if home is not None:
        routes.append(("home-", home, _TRANSPORT))
    for prefix, service, transport in routes:
        through = f"{service}.{namespace}.svc"
        data |= {
            f"{prefix}host": through,
            f"{prefix}uri": login.uri(through),
            f"{prefix}uri-libpq": login.libpq(through, transport),
            f"{prefix}jdbc-uri": login.jdbc(through),
        }
        data["pgpass"] += login.pgpass(through)
        data["service"] += "\n" + login.service(service, through, transport)
    return secret_data(data)


@dataclass(frozen=True, slots=True)
class Login:
    user: str
    password: str = field(repr=False)
    database: str

    def uri(self, host: str) -> str:
        quoted = f"{quote(self.user, safe='')}:{quote(self.password, safe='')}"
        return f"postgresql://{quoted}@{host}:5432/{quote(self.database, safe='')}"

    def libpq(self, host: str, transport: Mapping[str, str]) -> str:
        return f"{self.uri(host)}?sslmode=require&" + "&".join(f"{key}={value}" for key, value in transport.items())

    def jdbc(self, host: str) -> str:
        login = f"user={quote(self.user, safe='')}&password={quote(self.password, safe='')}"
        return f"jdbc:postgresql://{host}:5432/{quote(self.database, safe='')}?{login}&{_JDBC}"

    def pgpass(self, host: str) -> str:
        return f"{host}:5432:{pgpass_field(self.database)}:{pgpass_field(self.user)}:{pgpass_field(self.password)}\n"

    def service(self, name: str, host: str, transport: Mapping[str, str]) -> str:
        entries = {"host": host, "port": "5432", "dbname": self.database, "user": self.user, "sslmode": "require"}
        return f"[{name}]\n" + "".join(f"{key}={value}\n" for key, value in {**entries, **transport}.items())


def authority(blueprint: Blueprint, data: Mapping[str, str]) -> Object:
    """Build the Secret with the CA and the heartbeat key. It is kept when the cluster is deleted."""
    return _secret(blueprint, names.authority(blueprint.name), data, owned=False)


def certificate(blueprint: Blueprint, name: str, data: Mapping[str, str], *, instance: str | None = None) -> Object:
    """Build a Secret with a certificate, its private key and the trusted CAs."""
    return _secret(blueprint, name, data, instance=instance)


def hosts(blueprint: Blueprint, instance: str) -> frozenset[str]:
    """Return the DNS names for an instance's server certificate."""
    members = names.members_service(blueprint.name)
    host_names = {instance, "localhost"}
    for host in (f"{instance}.{members}", *(f"{blueprint.name}-{suffix}" for suffix in ("rw", "ro", "r"))):
        local = f"{host}.{blueprint.namespace}"
        host_names |= {f"{local}.svc", f"{local}.svc.cluster.local"}
        if host.startswith(f"{blueprint.name}-r"):
            host_names |= {host, local}
    return frozenset(host_names)


def _secret(
    blueprint: Blueprint, name: str, data: Mapping[str, str], *, instance: str | None = None, owned: bool = True
) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "Opaque",
        "metadata": blueprint.metadata(name, instance=instance, owned=owned),
        "data": secret_data(data),
    }
