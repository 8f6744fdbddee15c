"""Read the objects of a cluster for the security audit. What the caller may not read becomes a note."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from matriarch.common.errors import MatriarchError
from matriarch.decide.security.facts import SecurityFacts
from matriarch.decide.security.replicators import key_secret_names
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden

ReadMetrics = Callable[[Object], Awaitable[str]]
"""Returns the metrics of the monitor in a Pod. Raises MatriarchError."""

_FAILED_LOGINS = re.compile(r'^matriarch_connection_failures_total\{[^}]*reason="authentication"[^}]*\} (\d+)', re.M)
_DENIED = re.compile(r'cannot (?P<verb>\w+) resource "(?P<resource>[^"]+)"')  # as RBAC words it


def not_checked(what: str, error: MatriarchError) -> str:
    """Return the note for something that could not be read. A denial is reduced to the missing permission."""
    cause = str(error).rstrip(".")
    if isinstance(error, Forbidden) and (denied := _DENIED.search(cause)):
        cause = f"it needs the permission to `{denied['verb']}` {denied['resource']}"
    return f"Not checked: {what} ({cause})."


async def gather_security_facts(
    kube: Kube, cluster: Object, read_metrics: ReadMetrics, *, operator_image: str | None = None
) -> SecurityFacts:
    """Gather the facts of a cluster that has instances of its own."""
    namespace = cluster["metadata"]["namespace"]
    name = cluster["metadata"]["name"]
    notes: list[str] = []

    async def try_list(what: str, kind: str, labels: dict[str, str] | None = None) -> list[Object] | None:
        try:
            return await kube.list(kind, namespace, labels=labels)
        except MatriarchError as error:
            notes.append(not_checked(what, error))
            return None

    own = {"matriarch.dev/cluster": name}
    claims = await try_list("encryption of the volumes", "PersistentVolumeClaim", own)
    classes = [] if claims is None else await _read_storage_classes(kube, claims, notes)
    backups = [b for b in await try_list("existing backups", "Backup") or () if b["spec"].get("cluster") == name]
    databases = [d for d in await try_list("declared policies", "Database") or () if d["spec"]["cluster"] == name]
    keys = await _read_key_metadata(kube, namespace, key_secret_names(cluster, backups), notes)
    if cluster["spec"].get("engine") == "sqlite":
        return SecurityFacts(
            cluster,
            datetime.now(UTC),
            storage_classes=classes,
            backups=backups,
            databases=databases,
            key_secrets=keys,
            notes=notes,
        )
    instances = await try_list("the instances", "Pod", {**own, "app.kubernetes.io/component": "database"}) or []
    poolers = await try_list("the poolers", "Pod", {"matriarch.dev/pooler-of": name}) or []
    secrets = await try_list("the age of passwords", "Secret", own) or []
    counts = await asyncio.gather(*(_read_failed_logins(pod, read_metrics, notes) for pod in instances))
    return SecurityFacts(
        cluster,
        datetime.now(UTC),
        pods=instances + poolers,
        network_policies=await try_list("NetworkPolicies", "NetworkPolicy"),
        storage_classes=classes,
        backups=backups,
        databases=databases,
        key_secrets=keys,
        password_secrets=[secret["metadata"] for secret in secrets if "password" in (secret.get("data") or {})],
        failed_logins={pod["metadata"]["name"]: count for pod, count in zip(instances, counts, strict=True)},
        operator_image=operator_image,
        notes=notes,
    )


async def _read_key_metadata(kube: Kube, namespace: str, names: set[str], notes: list[str]) -> list[Object]:
    try:
        secrets = [await kube.get("Secret", namespace, name) for name in sorted(names)]
    except MatriarchError as error:
        notes.append(not_checked("replication of the CA and the backup keys", error))
        return []
    return [secret["metadata"] for secret in secrets if secret is not None]


async def _read_storage_classes(kube: Kube, claims: list[Object], notes: list[str]) -> list[Object]:
    storage_classes = []
    for name in sorted({claim["spec"].get("storageClassName") or "" for claim in claims} or {""}):
        try:
            storage_class = await kube.get("StorageClass", None, name) if name else None
        except MatriarchError as error:
            notes.append(not_checked("encryption of the volumes", error))
            continue
        if storage_class is None:
            cause = f"StorageClass {name} does not exist" if name else "no StorageClass was found"
            notes.append(f"Not checked: encryption of the volumes ({cause}).")
        else:
            storage_classes.append(storage_class)
    return storage_classes


async def _read_failed_logins(pod: Object, read_metrics: ReadMetrics, notes: list[str]) -> int:
    try:
        if match := _FAILED_LOGINS.search(await read_metrics(pod)):
            return int(match[1])
        cause = "its monitor does not count them"
    except MatriarchError as error:
        cause = str(error)
    notes.append(f"Not checked: failed logins to {pod['metadata']['name']} ({cause}).")
    return 0
