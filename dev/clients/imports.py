"""Drive an Import resource, for the end-to-end tests and the benchmark."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from typing import Any

from dev.clients.kubectl import Object, condition, has_condition, wait
from dev.clients.product import Cluster, Database, resource
from dev.host import DevError, say

SOCKETS = "/run/matriarch/pg"


@dataclass(frozen=True, slots=True)
class Import:
    """It has the name of its target, unless `own_name` is set."""

    target: Cluster
    own_name: str = ""

    @property
    def name(self) -> str:
        return self.own_name or self.target.name

    def create(self, **spec: Any) -> None:
        manifest = resource("Import", self.name, {"cluster": self.target.name, **spec})
        self.target.kubectl.apply(manifest, namespace=self.target.namespace)

    def get(self) -> Object:
        return self.target.kubectl.require("import", self.name, self.target.namespace)

    def request(self, stage: str) -> None:
        self.target.kubectl.patch("import", self.name, self.target.namespace, {"spec": {"stage": stage}})

    def reach(self, stage: str, *, timeout: float = 180) -> Object:
        """Request the stage and return the status. Raise DevError as soon as the Import stalls."""
        shown = set()

        def reached() -> Object | None:
            found = self.get()
            if (message := condition(found, "Ready").get("message")) and message not in shown:
                shown.add(message)
                say(message)
            if has_condition(found, "Stalled"):
                raise DevError(f"the Import stalled: {message}")
            return dict(found["status"]) if has_condition(found, "Ready") else None

        self.request(stage)
        return wait(f"stage {stage}", reached, timeout=timeout, poll=0.5)


def pooled_database(cluster: Cluster) -> Database:
    """Wait for all Pods of the pooler, and return the application's way through it."""
    deployment = f"deployment/{cluster.name}-pooler-rw"
    cluster.kubectl.run("rollout", "status", deployment, "-n", cluster.namespace, timeout=180)
    uri = cluster.credentials()["pooler-uri"]
    return Database(uri, cluster.kubectl.resolve(uri))


def as_superuser(cluster: Cluster, *statements: str, database: str = "postgres") -> str:
    commands = [word for statement in statements for word in ("-c", statement)]
    psql = "psql", "-h", SOCKETS, "-U", "postgres", "-XAtq", "-v", "ON_ERROR_STOP=1", *commands, database
    return cluster.kubectl.run("exec", cluster.primary, "-n", cluster.namespace, "--", *psql, timeout=300).strip()


def hosted_database(provider: Cluster, secret: str) -> Database:
    """Create a database as a hosting provider would, with an owner who is no superuser, and a Secret for an Import."""
    password = secrets.token_hex(8)
    role = f"CREATE ROLE seller LOGIN REPLICATION PASSWORD '{password}' IN ROLE pg_create_subscription"
    as_superuser(provider, role, "CREATE DATABASE store OWNER seller")
    uri = f"postgresql://seller:{password}@{provider.name}-rw.{provider.namespace}.svc/store"
    data = {"uri": uri, "ca.crt": provider.credentials()["ca.crt"]}
    manifest = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": secret}, "stringData": data}
    provider.kubectl.apply(manifest, namespace=provider.namespace)
    return Database(uri, provider.kubectl.resolve(uri))
