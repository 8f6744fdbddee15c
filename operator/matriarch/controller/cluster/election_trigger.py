"""Notify the replicas when Kubernetes is the first to detect that their primary has failed.

A Pod event queues an Election key in addition to the cluster's own key, so a cluster reconcile that waits for an
unresponsive agent never delays the notification. The agents verify the failure themselves and hold an election only on
evidence, so a needless notification is harmless.
"""

from __future__ import annotations

import asyncio
import logging

from matriarch.common.errors import MatriarchError
from matriarch.controller.cluster import facts
from matriarch.controller.cluster.view import agent_credentials
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.decide.cluster.facts import Pod
from matriarch.decide.ha.lease_codec import from_manifest
from matriarch.resources import names

log = logging.getLogger(__name__)

_RETRY_INTERVAL = 1.0  # seconds


@reconciles("Election")
async def ask_for_election(key: Key, env: Env) -> float | None:
    """Ask every replica for an election while the primary's Pod is missing or not ready, until a primary is ready."""
    labels = {names.CLUSTER_LABEL: key.name, names.INSTANCE_LABEL: ""}
    manifest, found = await asyncio.gather(
        env.kube.get("Lease", key.namespace, key.name), env.kube.list("Pod", key.namespace, labels)
    )
    try:
        lease = from_manifest(manifest).state if manifest is not None else None
    except ValueError:
        return None  # the cluster reconciler reports the unreadable Lease
    if lease is None or lease.holder is None or lease.mode in ("alone", "follow"):
        return None
    if lease.filling is not None:
        return None  # a Restore stopped the primary, and elections are suspended meanwhile
    pods = {p["metadata"]["name"]: facts.pod(p) for p in found}
    cause = _failure_sign(pods.get(lease.holder.instance))
    others = {n: p for n, p in pods.items() if n != lease.holder.instance and p.running and p.ip and not p.terminating}
    if cause is None or not others:
        return None
    credentials = agent_credentials(
        key.namespace, key.name, await env.kube.get("Secret", key.namespace, names.authority(key.name))
    )
    if credentials is None:
        return None
    reason = f"{lease.holder.instance}: {cause}"
    log.info(
        "DatabaseCluster %s/%s: Asking %s to elect a primary instead of %s, because %s.",
        key.namespace,
        key.name,
        ", ".join(sorted(others)),
        lease.holder.instance,
        cause,
    )
    calls = (env.agents.elect(credentials, name, p.ip, reason) for name, p in others.items())
    for problem in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(problem, MatriarchError):
            log.info("%s", problem)
        elif isinstance(problem, BaseException):
            raise problem
    return _RETRY_INTERVAL


def _failure_sign(pod: Pod | None) -> str | None:
    """Return the sign of failure that Kubernetes shows for the primary's Pod, or None if the Pod is ready."""
    if pod is None:
        return "its Pod no longer exists"
    if pod.finished:
        return "its Pod has terminated"
    if not pod.running:
        return f"its container is not running ({pod.waiting})" if pod.waiting else "its container is not running"
    if not pod.ready:
        return "its Pod is not ready"
    return None
