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
from matriarch.common import pki
from matriarch.common.errors import MatriarchError
from matriarch.decide.recover.diagnosis import SiteAddress
from matriarch.decide.recover.outcome import StepResult
from matriarch.decide.recover.steps import RecoveryStep
from matriarch.decide.role.rotation import acting_role
from matriarch.decide.site.external_dns import hostname_patch
from matriarch.decide.site.plan import external_name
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
    """A promoted cluster sets the password of its own Secret, which would lock out the existing clients."""
    kube = context.kube
    namespace = context.namespace
    cluster = await kube.get("DatabaseCluster", namespace, step.subject) or {}
    name = names.app_secret(step.subject, names.password_sources(cluster))
    async with _first_site(context, step) as first:
        sources = names.password_sources(await first.kube.get("DatabaseCluster", first.namespace, first.cluster))
        source = await first.kube.get("Secret", first.namespace, names.app_secret(first.cluster, sources))
    own = await kube.get("Secret", namespace, name)
    password = pki.text(source, "password")
    username = pki.text(source, "username")  # after a rotation, one of the owner's login roles
    if not password or acting_role(pki.text(own, "username")) != acting_role(username):
        return done(f"The password was not copied, because the Secret {name} is for another role.")
    if (pki.text(own, "username"), pki.text(own, "password")) != (username, password):
        if given := cluster.get("spec", {}).get("passwords", {}).get("owner"):
            secret = given["secretKeyRef"]["name"]
            return done(f"The sites have different credentials. Clients of {step.subject} need the Secret {secret}.")
        await kube.patch("Secret", namespace, name, {"stringData": {"username": username, "password": password}})
    # A change to a Pod makes the kubelet refresh its mounted Secrets now, instead of within two minutes.
    refresh = {"metadata": {"annotations": {"matriarch.dev/password-copied": datetime.now(UTC).isoformat()}}}
    for pod in await kube.list("Pod", namespace, names.selector(step.subject)):
        await kube.patch("Pod", namespace, pod["metadata"]["name"], refresh)
    return done()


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
    service = step.details["service"]
    dns_name = step.details["dnsName"]
    notes = await _publish(context, step, names.write_host(context.cluster, context.namespace), dns_name)
    if "peer" in step.details:
        try:
            async with _first_site(context, step) as first:
                resource = await first.kube.get("DatabaseCluster", first.namespace, first.cluster) or {}
                host = resource.get("spec", {}).get("replica", {}).get("source", {}).get("host", "")
                if step.details["peer"]["context"] is None:
                    host = names.write_host(context.cluster, context.namespace)
                notes += await _publish(first, step, host, None)
        except MatriarchError as error:
            notes.append(f"The names at the first site were not updated: {error}")
    return done(f"Stable names of {context.cluster}: {', '.join(filter(None, (service, dns_name)))}.", *notes)


async def _publish(site: Context, step: RecoveryStep, primary_host: str, dns_name: str | None) -> list[str]:
    """Point one site's Service at `primary_host`, and set or remove its DNS name. Return what remains to be done."""
    kube = site.kube
    namespace = site.namespace
    service = step.details["service"]
    notes = []
    if service and (target := external_name(primary_host)):
        spec = {"type": "ExternalName", "externalName": target}
        metadata = {"name": service, "namespace": namespace}
        await kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}, manager=MANAGER)
    elif service:
        notes.append(f"Update the Service {service} at the first site: it has no DNS name for the new primary.")
    if (cluster := await kube.get("DatabaseCluster", namespace, site.cluster)) is None:
        return notes
    if step.details["dnsName"]:
        present = _annotations(await kube.get("Service", namespace, f"{site.cluster}-rw"))
        stable_names = f"{step.details['dnsName']},{_annotations(cluster).get(CLIENT_DNS_NAME, '')}"
        published = {"metadata": {"annotations": hostname_patch(present, remove=stable_names, add=dns_name or "")}}
        await kube.patch("Service", namespace, f"{site.cluster}-rw", published)
    remembered = {CLIENT_SERVICE: service or None, CLIENT_DNS_NAME: step.details["dnsName"] or None}
    await site.patch_cluster(site.cluster, {"metadata": {"annotations": remembered}})
    return notes


def _annotations(obj: Object | None) -> dict[str, str]:
    return (obj["metadata"].get("annotations") or {}) if obj else {}


async def await_following(context: Context, step: RecoveryStep) -> StepResult:
    async with _first_site(context, step) as first:
        async for cluster in first.poll_cluster(first.cluster, f"{first.cluster} to follow"):
            if is_true(cluster, "FollowsSource"):
                break
    return done()
