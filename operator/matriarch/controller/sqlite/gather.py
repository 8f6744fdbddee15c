"""Read the objects of a SQLite cluster and its Pod's report."""

from __future__ import annotations

import asyncio
import hashlib
import logging
from dataclasses import dataclass, replace

import aiohttp
import msgspec

from matriarch.api.cluster.defaults import fill
from matriarch.api.model import refusals
from matriarch.common.units import quantity
from matriarch.controller.agent_client import read_body
from matriarch.controller.backup.context import is_finished
from matriarch.controller.bootstrap.state import awaited_restore
from matriarch.controller.cluster import facts as cluster_facts
from matriarch.controller.cluster.objects.ownership import belongs_to_cluster
from matriarch.controller.cluster.spec import parse
from matriarch.controller.env import Env
from matriarch.controller.jobs.template import image
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.controller.sqlite.shipping import ShippingView, gather_shipping
from matriarch.decide.cluster.facts import Pod, Ref
from matriarch.decide.sqlite.cluster import SqliteFacts
from matriarch.decide.sqlite.report import PORT, STATUS_PATH, Report
from matriarch.kube.client import Object
from matriarch.resources import names, sqlite, sqlite_objects
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.rbac import job_access

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class SqliteView:
    resource: Object
    blueprint: Blueprint
    facts: SqliteFacts
    existing: dict[Ref, Object]
    identifier: str
    """The number that takes the place of PostgreSQL's system identifier."""
    shipping: ShippingView | None = None
    restore: Object | None
    """The Restore that created the cluster, while it runs."""


async def gather(resource: Object, env: Env) -> SqliteView:
    """Return the view of one cluster. Raises Unreadable if the resource cannot be parsed, or Unavailable."""
    cluster = parse(resource)
    blueprint = Blueprint(cluster, fill(cluster.name, cluster.spec), image(env, cluster))
    if awaited_restore(cluster) is not None:  # A volume that was never filled must not pass for data later.
        blueprint = replace(blueprint, defaults=replace(blueprint.defaults, deletion_policy="Delete"))
    instance = sqlite.claim_name(blueprint.name)
    existing, taken = await _read_objects(blueprint, env)
    claim_object = existing.get(Ref("PersistentVolumeClaim", instance))
    pod_object = existing.get(Ref("Pod", instance))
    claim = cluster_facts.claim(claim_object) if claim_object is not None else None
    pod = cluster_facts.pod(pod_object, container=sqlite_objects.CONTAINER) if pod_object is not None else None
    refused = refusals(cluster)
    restore = await _creating_restore(blueprint, env)
    if claim is not None and claim.version and not claim.terminating:
        refused.append(f"spec.engine: PVC {instance} holds PostgreSQL's data; give the SQLite cluster another name")
    annotations = (claim_object["metadata"].get("annotations") or {}) if claim_object is not None else {}
    recorded = annotations.get(sqlite_objects.IDENTIFIER, "")
    identifier = recorded if recorded.isdecimal() else cluster.status.system_identifier or _identifier(blueprint)
    report = await _read_report(pod, blueprint, env)
    awaits_restore = awaited_restore(cluster) is not None if cluster.status.bootstrap else restore is not None
    shipping = await gather_shipping(env, blueprint, identifier, report, awaits_restore=awaits_restore)
    facts = SqliteFacts(
        instance=instance,
        storage_bytes=int(quantity(cluster.spec.storage.size)),
        pod_hash=sqlite_objects.pod_hash(blueprint, shipping.sidecar if shipping else None),
        established=cluster.status.system_identifier is not None,
        claim=claim,
        pod=pod,
        report=report,
        refusals=tuple(refused),
        taken=taken,
        awaits_restore=awaits_restore,
        storage_class=cluster.spec.storage.storage_class_name,
        hibernate=bool(cluster.spec.hibernate),
        ignored_annotations=tuple(a for a in (names.SWITCHOVER, names.TAKEOVER) if a in cluster.metadata.annotations),
    )
    return SqliteView(
        resource=resource,
        blueprint=blueprint,
        facts=facts,
        existing=existing,
        identifier=identifier,
        restore=restore,
        shipping=shipping,
    )


def _identifier(blueprint: Blueprint) -> str:
    """Derive a number of 19 digits, like a system identifier, from the cluster's UID."""
    digest = hashlib.sha256(blueprint.cluster.metadata.uid.encode()).digest()
    return str(10**18 + int.from_bytes(digest[:7]))  # Seven bytes have at most 17 digits.


async def _read_objects(blueprint: Blueprint, env: Env) -> tuple[dict[Ref, Object], tuple[str, ...]]:
    """Return the cluster's objects, and the foreign objects that have one of their names."""
    instance = sqlite.claim_name(blueprint.name)
    refs = [
        Ref("PersistentVolumeClaim", instance),
        Ref("Pod", instance),
        Ref("Secret", names.app_secret(blueprint.name)),
        *(Ref(obj["kind"], obj["metadata"]["name"]) for obj in job_access(blueprint)),
    ]
    objects = await asyncio.gather(*(env.kube.get(kind, blueprint.namespace, name) for kind, name in refs))
    existing = {ref: obj for ref, obj in zip(refs, objects, strict=True) if obj is not None}
    own = {
        ref: obj
        for ref, obj in existing.items()
        if belongs_to_cluster(obj, blueprint.name, blueprint.cluster.metadata.uid)
    }
    return own, tuple(f"{ref.kind} {ref.name}" for ref in existing if ref not in own)


async def _creating_restore(blueprint: Blueprint, env: Env) -> Object | None:
    if (uid := blueprint.cluster.metadata.annotations.get(RESTORED_BY)) is None:
        return None
    restores = await env.kube.list("Restore", blueprint.namespace)
    return next((r for r in restores if r["metadata"]["uid"] == uid and not is_finished(r)), None)


async def _read_report(pod: Pod | None, blueprint: Blueprint, env: Env) -> Report | None:
    if pod is None or not pod.running or not pod.ip:
        return None
    host = f"[{pod.ip}]" if ":" in pod.ip else pod.ip
    url = f"http://{host}:{PORT}{STATUS_PATH}"
    try:
        with env.worker_slots.waiting():
            async with (
                asyncio.timeout(blueprint.defaults.health_timeout_milliseconds / 1000),
                aiohttp.ClientSession(auto_decompress=False, raise_for_status=True) as session,
                session.get(url, allow_redirects=False) as response,
            ):
                return msgspec.json.decode(await read_body(response), type=Report)
    except (TimeoutError, aiohttp.ClientError, OSError, ValueError) as error:
        log.debug("%s/%s: no report from the Pod: %s", blueprint.namespace, blueprint.name, str(error) or "timed out")
        return None
