"""The steps that move the primary role to another site, and the stable names with it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import UTC, datetime

from matriarch.cli.kubernetes.cluster import condition, get_cluster, is_true
from matriarch.cli.kubernetes.kubeconfig import connect
from matriarch.cli.recover.context import MANAGER, Context, StepFailed, done
from matriarch.cli.recover.diagnose import CLIENT_DNS_NAME, CLIENT_SERVICE
from matriarch.cli.recover.instances import promoted
from matriarch.cli.recover.site_logins import copy_logins
from matriarch.common.errors import MatriarchError
from matriarch.decide.objects import annotations_of
from matriarch.decide.recover.diagnosis import SiteAddress
from matriarch.decide.recover.outcome import StepResult
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.decide.site.external_dns import hostname_patch
from matriarch.decide.site.plan import external_name
from matriarch.decide.site.stable_names import Hosts, StableNames, hosts_from_outside, is_exposed
from matriarch.kube.client import Object
from matriarch.resources import names

_DEMOTE = {"spec": {"replica": {"enabled": True, "promotionToken": None, "promotion": None}}}


@asynccontextmanager
async def _first_site(context: Context, step: RecoveryStep) -> AsyncIterator[Context]:
    address = SiteAddress(**step.details["peer"])
    site_context = replace(context, namespace=address.namespace, cluster=address.name)
    if address.context is None:
        yield site_context
        return
    async with connect(address.context) as kube:
        yield replace(site_context, kube=kube)


async def _read(site: Context) -> Object:
    return await get_cluster(site.kube, site.namespace, site.cluster)


async def share_password(context: Context, step: RecoveryStep) -> StepResult:
    async with _first_site(context, step) as first:
        return done(*await copy_logins(first, replace(context, cluster=step.subject)))


async def demote_site(context: Context, step: RecoveryStep) -> StepResult:
    async with _first_site(context, step) as first:
        await first.patch_cluster(first.cluster, _DEMOTE)
        async for cluster in first.poll_cluster(first.cluster, f"the demotion of {first.cluster}"):
            if cluster["status"].get("demotionToken"):
                break
            if refusal := _refusal(cluster, "DemotionRefused"):
                # Otherwise it would stop accepting writes whenever the cause is removed.
                await first.patch_cluster(first.cluster, {"spec": {"replica": {"enabled": False}}})
                raise StepFailed(f"{refusal} {first.cluster} stays the primary cluster.", reason="DemotionRefused")
    return done()


async def promote_with_token(context: Context, step: RecoveryStep) -> StepResult:
    if (await _read(context))["spec"]["replica"]["enabled"]:
        async with _first_site(context, step) as first:
            token = (await _read(first))["status"].get("demotionToken")
        if not token:
            raise StepFailed(f"{first.cluster} is no longer demoted, so nothing was promoted.", reason="SourceAlive")
        promote = {"enabled": False, "promotion": None, "promotionToken": token}
        await context.patch_cluster(step.subject, {"spec": {"replica": promote}})
    return done(f"{await _wait_for_promotion(context)} is the primary, and has every write of the first site.")


async def fence_site(context: Context, step: RecoveryStep) -> StepResult:
    async with _first_site(context, step) as first:
        if is_true(await _read(first), "Available"):
            raise StepFailed(f"{first.cluster} is back, so nothing was changed.", reason="SourceAlive")
        await first.patch_cluster(first.cluster, _DEMOTE)
    return done()


async def promote_site(context: Context, step: RecoveryStep) -> StepResult:
    cluster = await _read(context)
    if cluster["spec"]["replica"]["enabled"] and (cluster["status"].get("replica") or {}).get("streaming"):
        raise StepFailed(f"The source of {step.subject} is back, so nothing was promoted.", reason="SourceAlive")
    requested = datetime.now(UTC)
    forced = {"enabled": False, "promotionToken": None, "promotion": "forced"}
    await context.patch_cluster(step.subject, {"spec": {"replica": forced}})
    return await promoted(context, await _wait_for_promotion(context), requested)


async def _wait_for_promotion(context: Context) -> str:
    async for cluster in context.poll_cluster(context.cluster, f"the promotion of {context.cluster}"):
        if primary := cluster["status"].get("primary"):
            break
        if refusal := _refusal(cluster, "PromotionRefused"):
            raise StepFailed(refusal, reason="PromotionRefused")
    return str(primary)


def _refusal(cluster: Object, reason: str) -> str:
    stalled = condition(cluster, "Stalled")
    return str(stalled["message"]) if (stalled.get("status"), stalled.get("reason")) == ("True", reason) else ""


async def route_clients(context: Context, step: RecoveryStep) -> StepResult:
    """Publish the names here, and withdraw or redirect them at the first site if it responds."""
    stable = StableNames(step.details["service"], step.details["dnsName"])
    pooler = await context.kube.get("Service", context.namespace, names.pooler_service(context.cluster, "rw"))
    pooler_host = f"{pooler['metadata']['name']}.{context.namespace}.svc" if pooler is not None else ""
    here = Hosts(names.write_host(context.cluster, context.namespace), pooler_host)
    notes = await _publish(context, stable, here, is_primary=True)
    if "peer" in step.details:
        try:
            async with _first_site(context, step) as first:
                hosts = here
                if step.details["peer"]["context"] is not None:
                    resource = await first.kube.get("DatabaseCluster", first.namespace, first.cluster) or {}
                    source = resource.get("spec", {}).get("replica", {}).get("source", {}).get("host", "")
                    hosts = hosts_from_outside(source, stable, pooler)
                notes += await _publish(first, stable, hosts, is_primary=False)
        except MatriarchError as error:
            notes.append(f"The names at the first site were not updated: {error}")
    published = [stable.service, stable.dns_name]
    if pooler is not None:
        published += [stable.pooler_service, stable.pooler_dns_name if is_exposed(pooler) else ""]
    return done(f"Stable names of {context.cluster}: {', '.join(filter(None, published))}.", *notes)


async def _publish(site: Context, stable: StableNames, hosts: Hosts, *, is_primary: bool) -> list[str]:
    """Point one site's Services at `hosts`, and set or remove its DNS names. Return what remains to be done."""
    kube = site.kube
    namespace = site.namespace
    pooler = await kube.get("Service", namespace, names.pooler_service(site.cluster, "rw"))
    notes = []
    if stable.service:
        notes += await _point_service(site, stable.service, hosts.direct)
        notes += await _point_pooler_service(site, stable.pooler_service, hosts, has_pooler=pooler is not None)
    if (cluster := await kube.get("DatabaseCluster", namespace, site.cluster)) is None:
        return notes
    if stable.dns_name:
        former = StableNames("", annotations_of(cluster).get(CLIENT_DNS_NAME, ""))
        direct = await kube.get("Service", namespace, f"{site.cluster}-rw")
        await _move_dns_name(site, direct, stable.dns_name, former.dns_name, is_published=is_primary)
        is_published = is_primary and is_exposed(pooler)
        await _move_dns_name(site, pooler, stable.pooler_dns_name, former.pooler_dns_name, is_published=is_published)
    remembered = {CLIENT_SERVICE: stable.service or None, CLIENT_DNS_NAME: stable.dns_name or None}
    await site.patch_cluster(site.cluster, {"metadata": {"annotations": remembered}})
    return notes


async def _point_service(site: Context, name: str, host: str) -> list[str]:
    if not (target := external_name(host)):
        return [f"Update the Service {name} at the first site: it has no DNS name for the new primary."]
    spec = {"type": "ExternalName", "externalName": target}
    metadata = {"name": name, "namespace": site.namespace}
    await site.kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}, manager=MANAGER)
    return []


async def _point_pooler_service(site: Context, name: str, hosts: Hosts, *, has_pooler: bool) -> list[str]:
    """If the new primary's pooler is out of reach, pooled clients get the primary itself rather than no connection."""
    if not name:
        return []
    existing = await site.kube.get("Service", site.namespace, name)
    if existing is not None and existing["spec"].get("type") != "ExternalName":
        return [f"The Service {name} in {site.namespace} is not of type ExternalName, and was not changed."]
    if hosts.pooled:
        return await _point_service(site, name, hosts.pooled)
    if existing is None and not has_pooler:
        return []
    notes = await _point_service(site, name, hosts.direct)
    return notes or [f"The Service {name} in {site.namespace} leads to the primary: it can reach no pooler there."]


async def _move_dns_name(site: Context, service: Object | None, name: str, former: str, *, is_published: bool) -> None:
    if service is not None:
        patch = hostname_patch(annotations_of(service), remove=f"{name},{former}", add=name if is_published else "")
        metadata = {"annotations": patch}
        await site.kube.patch("Service", site.namespace, service["metadata"]["name"], {"metadata": metadata})


async def await_following(context: Context, step: RecoveryStep) -> StepResult:
    async with _first_site(context, step) as first:
        async for cluster in first.poll_cluster(first.cluster, f"{first.cluster} to follow"):
            if is_true(cluster, "FollowsSource"):
                break
    return done()
