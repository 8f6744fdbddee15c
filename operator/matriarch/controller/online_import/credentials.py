"""Collect the credentials of an Import: the worker's configuration, and the route of each pooler."""

from __future__ import annotations

import hmac
from urllib.parse import quote

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.online_import import DEFAULT_WAL_CAP, Import, ImportExclusions, ImportRollback
from matriarch.common import pki
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.units import quantity
from matriarch.controller.env import Env
from matriarch.controller.online_import.clusters import further_database
from matriarch.controller.protected_secrets import SecretGuard
from matriarch.controller.search.worker import client_certificate
from matriarch.controller.sql import SUPERUSER
from matriarch.jobs.import_spec import Config, Endpoint
from matriarch.kube.client import Object
from matriarch.postgres.import_route import Route
from matriarch.resources import names
from matriarch.resources.role_secret import ROLE_OF
from matriarch.sql.remote_url import parse_remote


class ImportCredentials:
    """Serves one reconcile, and reads each Secret once. The methods raise Refused or Unavailable."""

    def __init__(self, env: Env, resource: Import, clusters: dict[str, DatabaseCluster]) -> None:
        self._env = env
        self._resource = resource
        self._clusters = clusters
        self._further_database = further_database(resource, clusters["target"])
        self._namespace = resource.metadata.namespace
        self._guard = SecretGuard(env.kube, self._namespace)
        self._secrets: dict[str, Object | None] = {}

    async def config(self, stored: Config | None) -> Config:
        spec = self._resource.spec
        target = self._clusters["target"]
        source = self._clusters.get("source")
        rollback = spec.rollback or ImportRollback()
        exclude = spec.exclude or ImportExclusions()
        poolers = [fill(cluster.name, cluster.spec).pooler for cluster in self._clusters.values()]
        pause_timeouts = [pooler.pause_timeout_milliseconds for pooler in poolers if pooler]
        if source:
            source_endpoint = await self._superuser(source, stored.source if stored else None)
        else:
            source_endpoint = await self._external_source()
        return Config(
            source=source_endpoint,
            target=await self._superuser(target, stored.target if stored else None),
            owner="" if self._further_database else fill(target.name, target.spec).owner,
            max_retained_bytes=int(quantity(spec.max_retained_wal or DEFAULT_WAL_CAP)),
            scales_wal_cap=spec.max_retained_wal is None,
            target_free_bytes=int(quantity(target.status.volume_size or target.spec.storage.size)),
            offline=bool(spec.offline),
            consent=bool(spec.consent),
            rollback=rollback.enabled is not False,
            rollback_host=rollback.host,
            rollback_port=rollback.port,
            leave_behind=tuple(spec.leave_behind or ()),
            exclude_schemas=tuple(exclude.schemas or ()),
            exclude_tables=tuple(exclude.tables or ()),
            exclude_extensions=tuple(exclude.extensions or ()),
            passwords={} if source else await self._given_passwords(),  # a cluster's verifiers are copied
            longest_drain=max(pause_timeouts, default=0) / 1000,
        )

    async def route(self, side: str) -> Route:
        """Return the route from this side's pooler to the other side."""
        cluster = self._clusters[side]
        peer = self._clusters.get("source" if side == "target" else "target")
        database = fill(cluster.name, cluster.spec).database
        passwords = await self._given_passwords()
        owner = pki.text(await self._app_secret(cluster), "username")
        if peer is None:
            external = await self._external_source()
            if self._further_database:
                # The application's owner must not get the source's login to a database that may belong to another role.
                login = parse_remote(external.url, has_ca=bool(external.ca)).user
                return Route(self._further_database, external.url, external.ca, login, passwords)
            return Route(database, external.url, external.ca, owner, passwords)
        # A role keeps its password from the source, unless the target has a Secret for it.
        if side == "source":
            passwords |= await self._role_passwords(cluster)
        passwords |= await self._role_passwords(peer)
        login = pki.text(await self._app_secret(peer), "username")
        return Route(database, cluster_url(peer, login, passwords[login]), await self._ca(peer), owner, passwords)

    async def _external_source(self) -> Endpoint:
        source = self._resource.spec.source
        name = source.secret_name or ""
        key = source.key or "uri"
        secret = await self._secret(name)
        await self._guard.check("source.secretName", name, secret, [key, "ca.crt"])
        url = pki.text(secret, key).strip()
        ca = pki.text(secret, "ca.crt")
        if not url:
            raise Unavailable(f"Waiting for Secret {name} with a URL in the key {key}.", reason="SecretMissing")
        if ca and (not pki.fingerprints(ca) or "PRIVATE KEY" in ca):
            raise Refused(f"ca.crt in Secret {name} must hold only PEM certificates.", reason="InvalidSource")
        return Endpoint(url=url, ca=ca)

    async def _given_passwords(self) -> dict[str, str]:
        if (reference := self._resource.spec.passwords) is None:
            return {}
        secret = await self._secret(reference.secret_name)
        roles = list((secret or {}).get("data") or ())
        await self._guard.check("passwords.secretName", reference.secret_name, secret, roles)
        passwords = {role: pki.text(secret, role).strip() for role in roles}
        if not passwords or not all(password and password.isprintable() for password in passwords.values()):
            message = f"Waiting for Secret {reference.secret_name} with one line of text in each key."
            raise Unavailable(message, reason="SecretMissing")
        return passwords

    async def _role_passwords(self, cluster: DatabaseCluster) -> dict[str, str]:
        secrets = await self._env.kube.list("Secret", self._namespace, {ROLE_OF: cluster.name})
        secrets.append(await self._app_secret(cluster))
        return {pki.text(secret, "username"): pki.text(secret, "password").strip() for secret in secrets}

    async def _superuser(self, cluster: DatabaseCluster, stored: Endpoint | None) -> Endpoint:
        authority = await self._generated(names.authority(cluster.name))
        signer = pki.pair_in(authority)
        # Only a cluster with `superuserAccess` asks for a password.
        secret = await self._secret(names.superuser_secret(cluster.name, cluster.password_sources))
        password = pki.text(secret, "password").strip() or "unused"
        # A subscription stores the replication password, so that must survive the loss of the worker's Secret.
        key = pki.text(authority, "heartbeat.key")
        purpose = f"Import {self._resource.metadata.name}"
        return Endpoint(
            url=cluster_url(cluster, SUPERUSER, password, self._further_database),
            ca=await self._ca(cluster),
            certificate=client_certificate(stored.certificate if stored else "", signer, SUPERUSER, self._env.now()),
            replication_password=hmac.new(key.encode(), purpose.encode(), "sha256").hexdigest(),
            pooler_name=names.pooler_host(cluster.name, self._namespace, "rw"),
        )

    async def _ca(self, cluster: DatabaseCluster) -> str:
        return pki.text(await self._generated(names.backup_tls(cluster.name)), "ca.crt")  # includes that of `spec.tls`

    async def _app_secret(self, cluster: DatabaseCluster) -> Object:
        return await self._generated(names.app_secret(cluster.name, cluster.password_sources))

    async def _generated(self, name: str) -> Object:
        if (secret := await self._secret(name)) is None:
            raise Unavailable(f"Waiting for the cluster's Secret {name}.", reason="ClusterNotReady")
        return secret

    async def _secret(self, name: str) -> Object | None:
        if name not in self._secrets:
            self._secrets[name] = await self._env.kube.get("Secret", self._namespace, name)
        return self._secrets[name]


def cluster_url(cluster: DatabaseCluster, user: str, password: str, database: str | None = None) -> str:
    host = names.write_host(cluster.name, cluster.metadata.namespace)
    path = quote(database or fill(cluster.name, cluster.spec).database, safe="")
    return f"postgresql://{quote(user, safe='')}:{quote(password, safe='')}@{host}/{path}"
