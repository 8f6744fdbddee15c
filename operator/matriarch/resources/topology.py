"""Build the members and the Services of a multi-primary or sharded cluster. The Blueprint is the parent's."""

from __future__ import annotations

from collections.abc import Mapping

from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.members import PARENT_LABEL, SERVES_LABEL, home_service
from matriarch.resources.services import POSTGRES, exposure

_NOT_INHERITED = ("cache", "services", "metadata", "parameters", "passwords", "replication")
_ROLE_OF_SERVICE = {"rw": "primary", "ro": "replica", "r": None}


def member_cluster(parent: str, member: str) -> str:
    return f"{parent}-{member}"


def server_tls(parent: str, member: str) -> str:
    """Return the name of the Secret with a member's server certificate, which the parent's CA signs."""
    return f"{parent}-{member}-server-tls"


def journal(parent: str) -> str:
    """Return the name of the ConfigMap with the members' states and the operation in progress."""
    return f"{parent}-topology"


def server_names(blueprint: Blueprint, member: str) -> list[str]:
    """Return the DNS names for a member's certificate: its own, and those of the parent's Services."""
    cluster = member_cluster(blueprint.name, member)
    suffixes = (f".{blueprint.namespace}.svc", f".{blueprint.namespace}.svc.cluster.local")
    services = [f"{name}-{service}" for name in (blueprint.name, cluster) for service in _ROLE_OF_SERVICE]
    services.append(home_service(blueprint.name))
    return [
        "localhost",
        *(f"{service}{suffix}" for service in services for suffix in ("", f".{blueprint.namespace}", *suffixes)),
        *(f"*.{names.members_service(cluster)}{suffix}" for suffix in suffixes),
    ]


def member(
    b: Blueprint, parent_spec: Object, name: str, parameters: Mapping[str, str], *, serves: bool, removed: bool
) -> Object:
    """Build a member from the parent's spec as it is stored. A removed member is marked for deletion with its data."""
    spec = {key: value for key, value in parent_spec.items() if key not in _NOT_INHERITED}
    spec |= {"superuserAccess": True, "tls": {"secretName": server_tls(b.name, name)}}
    replication = {k: v for k, v in parent_spec["replication"].items() if k not in ("mode", "multiPrimary", "sharded")}
    metadata = [entry for entry in parent_spec.get("metadata") or () if not entry.keys() & {"service", "secret"}]
    if "backup" in spec and not spec["backup"].get("encryption"):  # a member uses its parent's key
        spec["backup"] = {**spec["backup"], "encryption": {"keySecret": {"name": f"{b.name}-backup-key"}}}
    optional = {"replication": replication, "metadata": metadata, "parameters": dict(parameters)}
    spec |= {key: value for key, value in optional.items() if value}
    if removed:
        spec["deletionPolicy"] = "Delete"
    restart = b.cluster.metadata.annotations.get(names.RESTART)
    return {
        "apiVersion": b.cluster.api_version,
        "kind": "DatabaseCluster",
        "metadata": {
            "name": member_cluster(b.name, name),
            "namespace": b.namespace,
            "labels": {PARENT_LABEL: b.name, **({SERVES_LABEL: b.name} if serves else {})},
            "annotations": {names.RESTART: restart} if restart else {},
            "ownerReferences": b.owners,
        },
        "spec": spec,
    }


def services(blueprint: Blueprint, *, sticky: bool) -> list[Object]:
    """Build `-rw`, `-ro` and `-r`. They select by the role label that agents set, so a failover needs no controller.

    With `sticky`, a client stays with one writer, and so reads its own writes.
    """
    return [
        _service(blueprint, f"{blueprint.name}-{suffix}", {names.ROLE_LABEL: role} if role else {}, sticky=sticky)
        for suffix, role in _ROLE_OF_SERVICE.items()
    ]


def service_of_home(blueprint: Blueprint, home: str | None) -> Object:
    """Build `-home`, which leads to the home writer's primary. Without a home it equals `-rw`."""
    writer = {names.CLUSTER_LABEL: member_cluster(blueprint.name, home)} if home else {}
    return _service(
        blueprint, home_service(blueprint.name), {names.ROLE_LABEL: "primary", **writer}, sticky=home is None
    )


def _service(blueprint: Blueprint, name: str, selector: Mapping[str, str], *, sticky: bool) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": blueprint.metadata(name),
        "spec": {
            **exposure(blueprint, name),
            "ports": [{**POSTGRES, "targetPort": POSTGRES["port"]}],
            "selector": {SERVES_LABEL: blueprint.name, "app.kubernetes.io/component": "database", **selector},
            "sessionAffinity": "ClientIP" if sticky else "None",
        },
    }
