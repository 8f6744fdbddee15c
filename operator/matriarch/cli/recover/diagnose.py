"""Gather the diagnosis for a recovery plan. Nothing is changed."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from datetime import UTC, datetime

from matriarch.cli.commands.switchover import NEVER_PRIMARY
from matriarch.cli.kubernetes.cluster import condition, is_true
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.kubernetes.superuser import superuser_session
from matriarch.common import pki
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.backup.choice import SourceCluster
from matriarch.decide.backup.record import parse_backups
from matriarch.decide.cluster import stale_status
from matriarch.decide.recover.diagnosis import (
    Cluster,
    Diagnosis,
    Instance,
    Peer,
    Request,
    Scenario,
    SiteAddress,
)
from matriarch.decide.recover.earlier_versions import archive_source
from matriarch.decide.replica_cluster.token import authorities
from matriarch.kube.client import Kube, Object
from matriarch.kube.current_status import with_current_status
from matriarch.kube.errors import Forbidden
from matriarch.kube.listing import backups_of
from matriarch.postgres.lsn import parse_lsn
from matriarch.resources import names
from matriarch.resources.autoscaling import with_autoscaling
from matriarch.resources.members import PARENT_LABEL

BEFORE_ISOLATION = "matriarch.dev/before-isolation"
"""Annotation on an isolated DatabaseCluster, with its earlier `pgHba` and `superuserAccess` as JSON."""
CLIENT_SERVICE = "matriarch.dev/client-service"
CLIENT_DNS_NAME = "matriarch.dev/client-dns-name"
"""Annotations on a DatabaseCluster with the stable names that follow the primary site."""
REJECT_CLIENTS = ["host all all all reject"]
# The same as api.cluster.topology.MODES, which needs pydantic. The command is installed without it.
TOPOLOGIES = {
    "multi-primary": "multi-primary",
    "master-master": "multi-primary",
    "sharded": "sharded",
    "cluster": "sharded",
}
_QUERY_TIMEOUT = 20.0  # seconds


async def diagnose(kube: PodClient, namespace: str, request: Request) -> Diagnosis:
    now = datetime.now(UTC)
    clusters = {obj["metadata"]["name"]: obj for obj in await kube.list("DatabaseCluster", namespace)}
    claims = {obj["metadata"]["name"]: obj for obj in await kube.list("PersistentVolumeClaim", namespace)}
    owners = {(claim["metadata"].get("labels") or {}).get(names.CLUSTER_LABEL, "") for claim in claims.values()}
    cluster = None
    if (resource := clusters.get(request.cluster)) is not None:
        staleness = condition(await with_current_status(kube, resource), stale_status.CONDITION)
        if staleness.get("reason") == stale_status.LEASE_AHEAD:
            note(printable(f"warning: {staleness['message']} The plan rests on it: check that the operator runs."))
        resource = with_autoscaling(resource)  # An added replica can fail like any other.
        cluster = read_cluster(resource)
        instances = [
            await _read_instance(kube, resource, name, claims.get(name))
            for name in names.instances(request.cluster, resource["spec"].get("instances", 1))
        ]
        if request.scenario is Scenario.CORRUPTION and not cluster.sqlite:
            instances = await asyncio.gather(
                *(_with_checksum_failures(kube, namespace, instance) for instance in instances)
            )
        cluster = replace(cluster, instances=tuple(instances))
    return Diagnosis(
        now=now,
        cluster=cluster,
        backups=tuple(parse_backups(await backups_of(kube, namespace, request.cluster))),
        used_names=frozenset({*clusters, *owners}),
        routed_services=await _routed_services(kube, namespace) if request.scenario is Scenario.SITE else frozenset(),
    )


async def diagnose_peer(other: Kube, address: SiteAddress, kube: Kube, namespace: str, successor: str) -> Peer:
    """Read the first site through `other`. Its successor is in `namespace` of `kube`."""
    successor_secret = await kube.get("Secret", namespace, names.replica_tls(successor))
    try:
        resource = await other.get("DatabaseCluster", address.namespace, address.name)
    except Unavailable as error:
        note(printable(f"cannot reach the first site: {error}"))
        return Peer(address=address, answers=False)
    trusts = True
    if secret := (resource or {}).get("spec", {}).get("replica", {}).get("source", {}).get("secret"):
        trusted_secret = await other.get("Secret", address.namespace, secret["name"])
        trusted = set(authorities(pki.text(trusted_secret, "ca.crt")))
        trusts = not trusted.isdisjoint(authorities(pki.text(successor_secret, "ca.crt")))
    return Peer(
        address=address,
        cluster=read_cluster(resource) if resource is not None else None,
        trusts_successor=trusts,
        routed_services=await _routed_services(other, address.namespace),
    )


async def _routed_services(kube: Kube, namespace: str) -> frozenset[str]:
    services = await kube.list("Service", namespace)
    return frozenset(
        service["metadata"]["name"] for service in services if service["spec"].get("type") != "ExternalName"
    )


def client_access(cluster: Object) -> Object:
    """Return the fields of the spec that an isolation changes, with their values from before it."""
    saved = (cluster["metadata"].get("annotations") or {}).get(BEFORE_ISOLATION)
    spec = json.loads(saved) if saved and cluster["spec"].get("pgHba") == REJECT_CLIENTS else cluster["spec"]
    return {key: spec.get(key) for key in ("pgHba", "superuserAccess")}


def read_cluster(cluster: Object) -> Cluster:
    """Read everything but the instances from a DatabaseCluster."""
    spec = cluster["spec"]
    status = cluster.get("status") or {}
    leadership = status.get("leadership") or {}
    replica = status.get("replica") or {}
    archive = status.get("walArchive") or (status.get("sqlite") or {}).get("shipping") or {}
    automatic = (status.get("backup") or {}).get("archive") or {}
    available = condition(cluster, "Available")
    objectives = status.get("objectives") or {}
    since = available.get("lastTransitionTime") if available.get("status") == "False" else None
    annotations = cluster["metadata"].get("annotations") or {}
    password_sources = names.password_sources(cluster)
    return Cluster(
        uid=cluster["metadata"]["uid"],
        sqlite=spec.get("engine") == "sqlite",
        topology=TOPOLOGIES.get((spec.get("replication") or {}).get("mode", ""), ""),
        parent=(cluster["metadata"].get("labels") or {}).get(PARENT_LABEL, ""),
        hibernated=bool(spec.get("hibernate")),
        available=is_true(cluster, "Available"),
        unavailable_since=datetime.fromisoformat(since) if since else None,
        ready=is_true(cluster, "Ready"),
        ready_reason=condition(cluster, "Ready").get("reason", ""),
        leader=status.get("primary") or leadership.get("holder") or "",
        epoch=leadership.get("epoch") or 0,
        replica_of=(replica.get("source") or "its source") if leadership.get("mode") == "follow" else "",
        streaming=bool(replica.get("streaming")),
        follows_source=is_true(cluster, "FollowsSource"),
        last_commit=replica.get("lastTransactionAt") or "",
        has_source=any(key in spec.get("replica", {}).get("source", {}) for key in ("host", "archive")),
        demoted=bool(status.get("demotionToken")) and not is_true(cluster, "FollowsSource"),
        client_service=annotations.get(CLIENT_SERVICE, ""),
        client_dns_name=annotations.get(CLIENT_DNS_NAME, ""),
        app_secret=names.app_secret(cluster["metadata"]["name"], password_sources),
        password_sources=tuple(sorted(password_sources)),
        archive_store=archive.get("store") or (automatic.get("store", "") if automatic.get("proven") else ""),
        archive_source=archive_source(cluster),
        system_identifier=status.get("systemIdentifier") or "",
        source=SourceCluster.parse(cluster),
        client_access=client_access(cluster),
        rto_objective=objectives.get("rtoSeconds"),
        rpo_objective=objectives.get("rpoSeconds"),
    )


async def _read_instance(kube: Kube, cluster: Object, name: str, claim: Object | None) -> Instance:
    reports = (cluster.get("status") or {}).get("instanceStatuses") or ()
    report: Object = next((entry for entry in reports if entry["name"] == name), {})
    replication = cluster["spec"].get("replication") or {}
    pod = await kube.get("Pod", cluster["metadata"]["namespace"], name)
    ready = bool(report.get("ready"))
    return Instance(
        name=name,
        running=pod is not None and report.get("role") in ("primary", "replica"),
        ready=ready,
        timeline=report.get("timeline") or 0,
        lsn=parse_lsn(report.get("lsn") or "0/0"),
        promotable=all(entry["instance"] != name for part in NEVER_PRIMARY for entry in replication.get(part) or ()),
        volume_uid=claim["metadata"]["uid"] if claim else "",
        hardware_fault="" if ready else await _hardware_fault(kube, pod, claim),
    )


async def _hardware_fault(kube: Kube, pod: Object | None, claim: Object | None) -> str:
    if claim is None or (claim.get("status") or {}).get("phase") == "Lost":
        return "its volume is gone"
    if claim["metadata"].get("deletionTimestamp"):
        return "its volume is being deleted"
    if pod is None:
        return ""
    if not (node_name := pod["spec"].get("nodeName")):
        scheduling = condition(pod, "PodScheduled").get("message", "")
        tied = "volume node affinity" in scheduling or "PersistentVolume's node affinity" in scheduling
        return "no usable node can reach its volume" if tied else ""
    try:
        node = await kube.get("Node", None, node_name)
    except Forbidden:
        return ""
    return "" if node is not None and is_true(node, "Ready") else f"its node {node_name} is down"


async def _with_checksum_failures(kube: PodClient, namespace: str, instance: Instance) -> Instance:
    if not instance.running:
        return instance
    try:
        async with asyncio.timeout(_QUERY_TIMEOUT), superuser_session(kube, namespace, instance.name) as session:
            failures = await session.fetchval("SELECT sum(checksum_failures)::bigint FROM pg_stat_database")
    except (MatriarchError, TimeoutError) as error:
        note(printable(f"cannot query {instance.name}: {str(error) or 'no response'}"))
        return instance
    return replace(instance, checksum_failures=failures)
