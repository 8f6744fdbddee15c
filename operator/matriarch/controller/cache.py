"""Reconcile a cluster's cache. It has its own CA and condition, and never affects the database's readiness."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common import pki
from matriarch.common.errors import Refused
from matriarch.controller.cluster.objects.drift import comparable, is_subset, with_running_probes
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.settings import MANAGER
from matriarch.controller.writes import report_part
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import condition_of, status_of
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, Invalid
from matriarch.resources import cache
from matriarch.resources.blueprint import Blueprint

KIND = "Cache"
STATUS_MANAGER = "matriarch-cache"
CONDITION = ConditionType.CACHE_AVAILABLE
INTERVAL = 30.0  # seconds
STARTING_POLL = 2.0
RENEW_AFTER = timedelta(days=540)  # of the certificate's two years; a renewal restarts the cache


def wake(env: Env, resource: Object) -> None:
    """Queue the cache if the cluster has one, or had one until now: at once if the spec has changed."""
    metadata = resource["metadata"]
    reported = condition_of(resource, CONDITION)
    if "cache" in resource["spec"] or reported:
        is_current = reported.get("observedGeneration") == metadata["generation"]
        env.queue.add_after(Key(KIND, metadata["namespace"], metadata["name"]), INTERVAL if is_current else 0)


@reconciles(KIND)
async def reconcile_cache(key: Key, env: Env) -> float | None:
    resource = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    if resource is None or "deletionTimestamp" in resource["metadata"]:
        return None
    cluster = DatabaseCluster.model_validate(resource)
    labels = {cache.CACHE_OF: key.name}
    lists = await asyncio.gather(
        *(env.kube.list(k, key.namespace, labels) for k in ("Deployment", "Service", "Secret"))
    )
    existing = {Ref(obj["kind"], obj["metadata"]["name"]): obj for objects in lists for obj in objects}
    if cluster.spec.cache is None:
        for kind, name in existing:
            await env.kube.delete(kind, key.namespace, name)
        await report_part(env, resource, STATUS_MANAGER, [CONDITION], [])
        return None
    try:
        condition = await _write_objects(cluster, existing, env)
    except (Refused, Forbidden, Invalid) as error:
        condition = Condition(
            CONDITION, "False", error.reason if type(error) is Refused else "ObjectRefused", str(error)
        )
    await report_part(env, resource, STATUS_MANAGER, [CONDITION], [] if cluster.spec.hibernate else [condition])
    return STARTING_POLL if condition.reason == "NoPod" and not cluster.spec.hibernate else INTERVAL


async def _write_objects(cluster: DatabaseCluster, existing: dict[Ref, Object], env: Env) -> Condition:
    assert cluster.spec.cache is not None
    name = cache.name(cluster.name)
    images = env.settings.postgres_images
    blueprint = Blueprint(cluster, fill(cluster.name, cluster.spec), images[min(images)])
    server = existing.get(Ref("Secret", cache.server_secret_name(blueprint.name)))
    password = pki.text(existing.get(Ref("Secret", name)), "password").strip() or pki.text(server, "password")
    for requested in cache.objects(
        blueprint, cluster.spec.cache, password or pki.new_password(), _keys(blueprint, server, env.now())
    ):
        ref = Ref(requested["kind"], requested["metadata"]["name"])
        if ref not in existing and await env.kube.get(ref.kind, blueprint.namespace, ref.name) is not None:
            message = f"{ref.kind} {ref.name} does not belong to this cluster, and its cache needs the name. Rename it."
            raise Refused(message, reason="NameTaken")
        desired = with_running_probes(requested, existing.get(ref))
        if not is_subset(comparable(desired), existing.get(ref)):
            existing[ref] = await env.kube.apply(desired, manager=MANAGER)
    deployment = existing[Ref("Deployment", name)]
    status = status_of(deployment)
    is_current = status.get("observedGeneration") == deployment["metadata"]["generation"] and status.get(
        "updatedReplicas"
    )
    if is_current and status.get("readyReplicas"):
        return Condition(CONDITION, "True", "PodsReady", f"The Secret {name} has REDIS_URL.")
    return Condition(CONDITION, "False", "NoPod", f"No Pod is ready yet; see `kubectl describe deployment {name}`.")


def _keys(blueprint: Blueprint, secret: Object | None, now: datetime) -> dict[str, str]:
    """Return the stored CA and certificate, after creating or renewing what is due."""
    authority = pki.Pair(pki.text(secret, "ca.crt"), pki.text(secret, "ca.key"))
    server = pki.pair_in(secret)
    issued = pki.describe(server.certificate) if authority.key else None
    authority = authority if authority.key else pki.create_ca(cache.name(blueprint.name), blueprint.namespace, now)
    if issued is None or now - issued.not_before > RENEW_AFTER:
        server = pki.issue(authority, cache.name(blueprint.name), cache.hosts(blueprint), now, server=True)
    return {
        "ca.crt": authority.certificate,
        "ca.key": authority.key,
        "tls.crt": server.certificate,
        "tls.key": server.key,
    }
