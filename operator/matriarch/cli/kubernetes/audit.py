"""Audit a cluster in Kubernetes: its objects through the API, and PostgreSQL through a tunnel.

The command logs in as the controller does, with a short-lived certificate that it issues from the cluster's CA.
"""

from __future__ import annotations

import contextlib
from functools import partial

from matriarch.cli.kubernetes.cluster import call, get_cluster
from matriarch.cli.kubernetes.connect import require_server
from matriarch.cli.kubernetes.monitor import read_metrics
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.kubernetes.superuser import superuser_credentials
from matriarch.cli.kubernetes.tunnel import HOST, Tunnel
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError
from matriarch.decide.security.rules import audit_objects
from matriarch.insights.security.postgresql import audit_postgresql
from matriarch.kube.client import Object
from matriarch.kube.security_audit import audit_with_members
from matriarch.kube.security_facts import gather_security_facts
from matriarch.reports.audit import Audit
from matriarch.sql.sessions import Connection, open_session


def audit_cluster(name: str, namespace: str | None) -> Audit:
    async def work(kube: PodClient, here: str) -> Audit:
        async def audit_one(cluster: Object) -> Audit:
            if cluster["metadata"]["name"] != name:
                note(printable(f"auditing {cluster['metadata']['name']}"))
            return await _audit_one(kube, cluster)

        return await audit_with_members(kube, await get_cluster(kube, here, name), audit_one)

    return call(work, namespace, interrupted="nothing was changed")


async def _audit_one(kube: PodClient, cluster: Object) -> Audit:
    facts = await gather_security_facts(kube, cluster, partial(read_metrics, kube))
    result = audit_objects(facts)
    if cluster["spec"].get("engine") == "sqlite":
        return result
    pooler = cluster["spec"].get("pooler") or {}
    shared_state = pooler.get("resetSessions") is False and pooler.get("poolMode") != "session"
    try:
        return result + await _audit_server(kube, cluster, shared_state=shared_state)
    except MatriarchError as error:
        return result + Audit.unreadable(cluster["metadata"]["name"], error)


async def _audit_server(kube: PodClient, cluster: Object, *, shared_state: bool) -> Audit:
    namespace = cluster["metadata"]["namespace"]
    name = cluster["metadata"]["name"]
    status = cluster.get("status", {})
    is_replica_cluster = not status.get("primary") and bool((status.get("replica") or {}).get("designatedPrimary"))
    require_server(cluster, replica=is_replica_cluster)
    password, tls = await superuser_credentials(kube, namespace, name)
    async with (
        Tunnel(kube, namespace, name, replica=is_replica_cluster).listen(0) as port,
        contextlib.AsyncExitStack() as sessions,
    ):
        login = partial(open_session, f"cluster {name}", HOST, user="postgres", password=password, tls=tls, port=port)

        async def connect(database: str) -> Connection:
            return await sessions.enter_async_context(login(database))

        return await audit_postgresql(await connect("postgres"), connect, shared_state=shared_state)
