"""Use Matriarch as a user would: apply resources, wait for their states, and connect to databases.

The demo, the benchmarks and the end-to-end tests share this module. It reads only the resources' status, the Lease and
the Secrets.
"""

from __future__ import annotations

import asyncio
import base64
import json
import secrets
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar
from urllib.parse import urlsplit

from bench.common.client import Resolver
from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.host import DevError
from matriarch.decide.backup.encryption import default_secret_name, uses_default_key
from matriarch.resources.members import total_instances

API_VERSION = "matriarch.dev/v1alpha1"
T = TypeVar("T")
Progress = Callable[[float], None] | None


class NotReadyError(DevError):
    """A DatabaseCluster did not become ready in time."""


def resource(kind: str, name: str, spec: Object, **metadata: Any) -> Object:
    """A manifest of one of Matriarch's kinds."""
    return {"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def cluster_manifest(name: str, *, instances: int = 3, size: str = "1Gi", **spec: Any) -> Object:
    """Return a minimal DatabaseCluster. `spec` adds or overrides fields."""
    small = {"requests": {"cpu": "50m", "memory": "256Mi"}}
    full_spec = {"version": "17", "instances": instances, "storage": {"size": size}, "resources": small, **spec}
    return resource("DatabaseCluster", name, full_spec)


def s3_store(name: str, bucket: str, endpoint: str, secret: str, prefix: str = "") -> Object:
    """An entry of `spec.backup.stores`."""
    s3: Object = {"bucket": bucket, "endpoint": endpoint, "credentials": {"secretName": secret}}
    if prefix:
        s3["prefix"] = prefix
    return {"name": name, "s3": s3}


@dataclass(frozen=True, slots=True)
class Cluster:
    """One DatabaseCluster in one namespace."""

    kubectl: Kubectl
    namespace: str
    name: str

    def get(self) -> Object | None:
        return self.kubectl.get("databasecluster", self.name, self.namespace)

    def status(self) -> Object:
        status: Object = (self.get() or {}).get("status", {})
        return status

    @property
    def primary(self) -> str:
        """The primary's name, according to the status."""
        primary = self.status().get("primary")
        if not primary:
            raise DevError(f"DatabaseCluster {self.name} has no primary in its status")
        return str(primary)

    def lease_state(self) -> Object:
        """Return the leadership state in the cluster's Lease, or {} if there is none. The status may lag behind it."""
        lease = self.kubectl.get("lease", self.name, self.namespace) or {}
        state: Object = json.loads(lease.get("metadata", {}).get("annotations", {}).get("matriarch.dev/state", "{}"))
        return state

    def epoch(self) -> int:
        return int(self.lease_state()["epoch"])

    def apply(self, **spec: Any) -> None:
        """Create or update the cluster with `kubectl apply`, without waiting. A bucket gets a key."""
        if uses_default_key(spec.get("backup") or {}):
            self.create_key()
        self.kubectl.apply(cluster_manifest(self.name, **spec), namespace=self.namespace)

    def create_key(self) -> None:
        """Create the Secret with the encryption key of the cluster's backups, unless it exists."""
        name = default_secret_name(self.name)
        if self.kubectl.get("secret", name, self.namespace) is None:
            key = base64.b64encode(secrets.token_bytes(32)).decode()
            secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"key": key}}
            self.kubectl.apply(secret, namespace=self.namespace)

    def patch(self, spec: Object) -> None:
        self.kubectl.patch("databasecluster", self.name, self.namespace, {"spec": spec})

    def wait_ready(self, *, timeout: float = 180, tick: Progress = None) -> Object:
        """Wait until `Ready` is True for the current generation and all instances are ready. Return the object."""

        def seen() -> Object | None:
            resource = self.get()
            if not resource or not has_condition(resource, "Ready"):
                return None
            expected = total_instances(resource)
            return resource if resource["status"].get("readyInstances") == expected else None

        description = f"DatabaseCluster {self.name} with all instances ready"
        return wait(description, seen, timeout=timeout, tick=tick, show=self.describe, error=NotReadyError)

    @property
    def agent(self) -> str:
        """A part of the agent's command line."""
        return "matriarch.agent.main"

    @property
    def volume(self) -> str:
        """Where the data volume is mounted in a database pod."""
        return "/var/lib/matriarch"

    def instances(self) -> list[str]:
        """Return the instance names from the status."""
        return [str(instance["name"]) for instance in self.status().get("instanceStatuses", [])]

    def hand_over(self, instance: str) -> None:
        """Request a planned switchover to this instance, without waiting for it.

        If `spec.primary` still names this instance from before a failover, it is cleared first, so that the request
        counts as new.
        """
        if (self.get() or {})["spec"].get("primary") == instance:
            self.patch({"primary": None})
        self.patch({"primary": instance})

    def wait_primary(self, instance: str, *, timeout: float = 60) -> None:
        """Wait until the status names this instance as primary."""
        description = f"{instance} as primary of {self.name}"
        wait(description, lambda: self.status().get("primary") == instance or None, timeout=timeout, show=self.describe)

    def describe(self) -> str:
        """Summarize the cluster's state for an error message."""
        resource = self.get()
        if not resource:
            return f"DatabaseCluster {self.name} is not there"
        status = resource.get("status", {})
        ready = condition(resource, "Ready")
        lines = [f"{self.name}: phase {status.get('phase')}, Ready {ready.get('status')}: {ready.get('message', '')}"]
        for instance in status.get("instanceStatuses", []):
            fields = ("role", "state", "ready", "timeline", "lsn", "lagBytes", "node", "message")
            lines.append(f"  {instance['name']}: " + ", ".join(f"{k} {instance[k]}" for k in fields if k in instance))
        return "\n".join(lines)

    def credentials(self) -> Mapping[str, str]:
        """The application's Secret."""
        return self.kubectl.secret(f"{self.name}-app", self.namespace)

    def database(self) -> Database:
        """How a client outside of the cluster reaches it: the Secret's plain `uri`, unchanged."""
        uri = self.credentials()["uri"]
        return Database(uri, self.kubectl.resolve(uri))

    def pod(self, instance: str) -> Object:
        return self.kubectl.require("pod", instance, self.namespace)

    def node_of(self, instance: str) -> str:
        return str(self.pod(instance)["spec"]["nodeName"])


@dataclass(frozen=True, slots=True)
class Database:
    """A uri, and the addresses of names that only the cluster's DNS knows."""

    uri: str
    names: Mapping[str, str]

    @property
    def user(self) -> str:
        return urlsplit(self.uri).username or ""

    def run(self, work: Callable[[Any], Awaitable[T]], *, timeout: float = 60) -> T:
        """Run `work` on a new connection, then close it. asyncpg's errors propagate."""

        async def connected() -> Any:
            import asyncpg

            # kube-proxy can lag behind a new primary. Until it catches up, a connection gets no response, or reaches
            # the old primary, which refuses it. A former primary also refuses readers for 15 s.
            until = asyncio.get_running_loop().time() + 30
            while True:
                try:
                    return await asyncpg.connect(self.uri, timeout=10)
                except (ConnectionRefusedError, TimeoutError, asyncpg.CannotConnectNowError):
                    if asyncio.get_running_loop().time() > until:
                        raise
                await asyncio.sleep(0.1)

        async def session() -> T:
            async with asyncio.timeout(timeout):
                connection = await connected()
                try:
                    return await work(connection)
                finally:
                    connection.terminate()

        async def session_with_cleanup() -> T:
            try:
                return await session()
            except BaseException:
                await asyncio.sleep(0.05)  # let the event loop finish closing a failed connection
                raise

        with asyncio.Runner(loop_factory=lambda: Resolver(self.names)) as runner:
            return runner.run(session_with_cleanup())

    def value(self, sql: str, *arguments: object, timeout: float = 60) -> Any:
        """The first column of the first row."""
        return self.run(lambda c: c.fetchval(sql, *arguments), timeout=timeout)

    def rows(self, sql: str, *arguments: object, timeout: float = 60) -> list[tuple[Any, ...]]:
        """All rows."""

        async def fetch(connection: Any) -> list[tuple[Any, ...]]:
            return [tuple(row) for row in await connection.fetch(sql, *arguments)]

        return self.run(fetch, timeout=timeout)

    def execute(self, sql: str, *, timeout: float = 60) -> None:
        """Execute one or more statements."""
        self.run(lambda c: c.execute(sql), timeout=timeout)


def one_shot(kubectl: Kubectl, manifest: Object, namespace: str, *, timeout: float, tick: Progress = None) -> Object:
    """Apply a Backup or a Restore and wait until it ends. Raises DevError with its message if it fails."""
    kind = manifest["kind"]
    name = manifest["metadata"]["name"]
    kubectl.apply(manifest, namespace=namespace)

    def seen() -> Object | None:
        found = kubectl.get(kind, name, namespace)
        return found if has_condition(found, "Complete") or has_condition(found, "Failed") else None

    def show() -> str:
        return str((kubectl.get(kind, name, namespace) or {}).get("status"))

    found = wait(f"the completion of {kind} {name}", seen, timeout=timeout, tick=tick, show=show)
    if has_condition(found, "Failed"):
        failed = condition(found, "Failed")
        raise DevError(f"{kind} {name} failed: {failed.get('reason')}: {failed.get('message')}")
    return found
