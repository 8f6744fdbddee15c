"""The steps that lock clients out of an attacked cluster, and admit them to its restored copy.

pg_hba.conf does the locking, because NetworkPolicies are additive and not every network plugin enforces them.
"""

from __future__ import annotations

import asyncio
import json
from urllib.parse import urlsplit

from matriarch.cli.kubernetes.cluster import get_cluster, is_true
from matriarch.cli.kubernetes.superuser import superuser_session
from matriarch.cli.recover.context import MANAGER, POLL_SECONDS, Context, done
from matriarch.cli.recover.diagnose import BEFORE_ISOLATION, REJECT_CLIENTS, client_access
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.store_kinds import BUCKET_KINDS
from matriarch.decide.recover.outcome import StepResult
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden
from matriarch.resources import names
from matriarch.sql.sessions import Connection

_LOCK_TIMEOUT = 90.0  # seconds
_AGENT_PORT = 7443  # requires a client certificate, so the operator's namespace need not be known
_API_PORTS = (443, 6443, 8443)
# Whether a rule that accepts passwords precedes the first rule that rejects everyone.
_ACCEPTS_PASSWORDS = """
    SELECT count(*) > 0 FROM pg_hba_file_rules
    WHERE auth_method IN ('md5', 'scram-sha-256') AND rule_number < (
        SELECT min(rule_number) FROM pg_hba_file_rules
        WHERE type = 'host' AND database = '{all}' AND user_name = '{all}' AND address = 'all'
          AND auth_method = 'reject')
"""
_END_SESSIONS = """
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE client_port > 0 AND usename !~ '^matriarch_' AND pid <> pg_backend_pid()
"""


def isolation_policy(cluster: Object) -> Object:
    """Allow only the traffic of the cluster's own Pods, the operator, DNS, the API server and the stores."""
    name = cluster["metadata"]["name"]
    namespace = cluster["metadata"]["namespace"]
    own_pods = {"matchLabels": {names.CLUSTER_LABEL: name}}
    ports = set(_API_PORTS)
    for store in (cluster["spec"].get("backup") or {}).get("stores") or ():
        bucket: Object = next(filter(None, map(store.get, BUCKET_KINDS)), {})
        endpoint = urlsplit(bucket.get("endpoint") or "")
        ports.add(endpoint.port or (80 if endpoint.scheme == "http" else 443))
    dns = [{"port": 53, "protocol": protocol} for protocol in ("UDP", "TCP")]
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": f"isolate-{name}", "namespace": namespace},
        "spec": {
            "podSelector": own_pods,
            "policyTypes": ["Ingress", "Egress"],
            "ingress": [{"from": [{"podSelector": own_pods}]}, {"ports": [{"port": _AGENT_PORT}]}],
            "egress": [{"to": [{"podSelector": own_pods}]}, {"ports": [*dns, *({"port": p} for p in sorted(ports))]}],
        },
    }


async def isolate(context: Context, step: RecoveryStep) -> StepResult:
    cluster = await get_cluster(context.kube, context.namespace, step.subject)
    await context.patch_cluster(
        step.subject,
        {
            "metadata": {"annotations": {BEFORE_ISOLATION: json.dumps(client_access(cluster))}},
            "spec": {"pgHba": REJECT_CLIENTS, "superuserAccess": None},
        },
    )
    policy = isolation_policy(cluster)
    problems = []
    try:
        await context.kube.apply(policy, manager=MANAGER)
    except Forbidden as error:
        problems.append(f"The NetworkPolicy was not created: {error}")
    pods = await context.kube.list("Pod", context.namespace, names.selector(step.subject))
    running = [pod["metadata"]["name"] for pod in pods if pod["status"].get("phase") == "Running"]
    problems += await asyncio.gather(*(_lock_out(context, name) for name in running))
    return done(*filter(None, problems))


async def _lock_out(context: Context, instance: str) -> str:
    """End the clients' sessions once they cannot return. The intruder may have broken the instance, so do not fail."""
    cause = "its pg_hba.conf still admits them"
    try:
        async with asyncio.timeout(_LOCK_TIMEOUT):
            while True:
                try:
                    async with superuser_session(context.kube, context.namespace, instance) as session:
                        while await session.fetchval(_ACCEPTS_PASSWORDS):  # noqa: ASYNC110 - polls a server
                            await asyncio.sleep(POLL_SECONDS)
                        await session.execute("SELECT pg_reload_conf(), pg_sleep(0.5)")
                        await end_client_sessions(session)
                        return ""
                except Unavailable as error:  # removing `superuserAccess` restarts the instance
                    cause = str(error)
                    await asyncio.sleep(POLL_SECONDS)
    except (MatriarchError, TimeoutError) as error:
        return f"Clients could use {instance} until it was stopped: {str(error) or cause}"


async def end_client_sessions(session: Connection) -> None:
    await session.execute(_END_SESSIONS)


async def admit_clients(context: Context, step: RecoveryStep) -> StepResult:
    await context.patch_cluster(step.subject, {"spec": dict(step.details)})
    async for cluster in context.poll_cluster(step.subject, f"{step.subject} to admit clients"):
        if is_true(cluster, "Ready"):  # includes that every instance has applied the configuration
            break
    return done()
