"""Read the actual state of one DatabaseCluster and compare it with the desired state.

All lists are consistent reads, because a decision to delete or to initialize must not rest on stale data. The agents
are queried concurrently, each with the timeout from the spec.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from matriarch.api.cluster.defaults import fill
from matriarch.api.model import refusals
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.controller.backup import auto_archive, bucket_key
from matriarch.controller.cluster import architecture
from matriarch.controller.cluster import facts as cluster_facts
from matriarch.controller.cluster.credentials import passwords
from matriarch.controller.cluster.credentials.certificates import certificates_of, status_credentials
from matriarch.controller.cluster.credentials.own_certificate import plan_own_certificate
from matriarch.controller.cluster.credentials.password_sources import ownership_conflicts, read_given_passwords
from matriarch.controller.cluster.image_release import read_next_image
from matriarch.controller.cluster.objects import ownership
from matriarch.controller.cluster.objects.desired import (
    credential_secrets,
    desired_objects,
    desired_password,
    surplus_objects,
)
from matriarch.controller.cluster.objects.drift import (
    comparable,
    has_stale_annotations,
    has_stale_pooler_entries,
    has_stale_source_ranges,
    is_subset,
)
from matriarch.controller.cluster.spec import (
    desired_cluster,
    findings,
    parse,
    skips_library_check,
    source_conflicts,
    version_conflicts,
    volume_conflicts,
)
from matriarch.controller.cluster.temporary_instance import with_temporary_instance
from matriarch.controller.cluster.view import ERASING, ClusterView
from matriarch.controller.database.libraries import cluster_preload
from matriarch.controller.env import Env
from matriarch.controller.images import default_image, missing_image_error
from matriarch.controller.major_upgrade.data_version import data_version, recorded_version, with_version
from matriarch.controller.queue import Key
from matriarch.controller.restore.holds import check_restore_hold
from matriarch.controller.settings import MANAGER
from matriarch.decide.cluster import old_image, volume_replacement
from matriarch.decide.cluster.certificates import plan_certificates
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance, Ref
from matriarch.decide.ha.lease_codec import from_manifest
from matriarch.decide.ha.lease_recovery import is_behind
from matriarch.decide.objects import annotations_of
from matriarch.kube.client import Object
from matriarch.kube.errors import NotFound
from matriarch.resources import archive, names
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.claim import lease_notes
from matriarch.resources.config import ACCEPTED, KEY, generation_of
from matriarch.resources.pod import pod_hash

LISTED = (
    "Pod",
    "PersistentVolumeClaim",
    "Service",
    "Secret",
    "ConfigMap",
    "EndpointSlice",
    "ServiceAccount",
    "Role",
    "RoleBinding",
    "PodDisruptionBudget",
    "Deployment",
)


async def resource_of(key: Key, env: Env) -> Object | None:
    """Return the DatabaseCluster, or None if it certainly does not exist.

    While the CRD is missing or not served, every DatabaseCluster appears to be deleted. Raises Unavailable in that
    case.
    """
    resource = await env.kube.get("DatabaseCluster", key.namespace, key.name)
    if resource is not None:
        return resource
    try:
        others = await env.kube.list("DatabaseCluster", key.namespace)
    except NotFound as e:
        raise Unavailable("the API server does not serve DatabaseClusters; check that the CRD is installed") from e
    return next((o for o in others if o["metadata"]["name"] == key.name), None)


async def owned(key: Key, env: Env) -> dict[Ref, Object]:
    """Return every object that carries the cluster's label."""
    labels = {names.CLUSTER_LABEL: key.name}
    lists = await asyncio.gather(*(env.kube.list(kind, key.namespace, labels) for kind in LISTED))
    return {Ref(o["kind"], o["metadata"]["name"]): o for objects in lists for o in objects}


async def gather(resource: Object, env: Env, *, closed_by: tuple[str, str] = ("", "")) -> ClusterView:
    """Return the view of one cluster. `closed_by` is the uid and name of the Restore that blocks client connections.

    If the spec is invalid, the view uses the last accepted spec, because recreating a lost Pod cannot wait for the
    user's correction. Raises the errors of `_gather`.
    """
    view = await _gather(resource, env, closed_by)
    refused = view.facts.refusals
    if refused and (accepted := _last_accepted_spec(view)) is not None:
        before = await _gather({**resource, "spec": accepted}, env, closed_by, accepted=True)
        if not before.facts.refusals:
            before.facts = replace(before.facts, rejected=refused)
            return before
    return view


def _last_accepted_spec(view: ClusterView) -> Object | None:
    """Return the last accepted spec of this resource. A spec of an earlier resource with the same name is ignored."""
    config_map = view.existing.get(Ref("ConfigMap", names.config(view.blueprint.name))) or {}
    data = config_map.get("data") or {}
    try:
        published = json.loads(data.get(KEY) or "null")
        spec = json.loads(data.get(ACCEPTED) or "null")
    except ValueError:
        return None
    same = isinstance(published, dict) and published.get("uid") == view.resource["metadata"]["uid"]
    if not same or not isinstance(spec, dict):
        return None
    if spec.get("deletionPolicy") == "Delete" and view.blueprint.defaults.deletion_policy == "Retain":
        spec["deletionPolicy"] = "Retain"  # deleting the resource now must keep the data, as the new spec asks
    return spec


async def _gather(resource: Object, env: Env, closed_by: tuple[str, str], *, accepted: bool = False) -> ClusterView:
    """Return the view for the spec in `resource`.

    `accepted` means that the spec was applied before. Validation rules that were added since are then skipped, so that
    they cannot leave the cluster unmanaged.

    Raises:
        Unreadable: The resource cannot be parsed.
        Unavailable: The API server did not respond.
    """
    metadata = resource["metadata"]
    key = Key("DatabaseCluster", metadata["namespace"], metadata["name"])
    now = env.now()
    existing, lease = await asyncio.gather(owned(key, env), env.kube.get("Lease", key.namespace, key.name))

    cluster = parse(with_version(resource, data_version(lease, existing.values())))
    refused = [] if accepted else [*refusals(cluster), *version_conflicts(resource, cluster)]
    if cluster.status.system_identifier is not None:  # the cluster predates the rule, and bootstrap is immutable
        refused = [r for r in refused if not r.startswith("spec.bootstrap.")]
    defaults = auto_archive.with_effective_archive(cluster, fill(key.name, cluster.spec), annotations_of(lease))
    defaults = await bucket_key.postpone_archive(env.kube, cluster, defaults, lease)
    image = cluster.spec.image or default_image(env.settings, resource, defaults.version)
    if not image:
        refused.append(missing_image_error(env.settings, resource, defaults.version))
    if not accepted:
        refused += [f.message for f in findings(defaults, own_image=skips_library_check(cluster))]

    operator_image = env.settings.postgres_images.get(defaults.version, image)
    preload = await cluster_preload(cluster, env)
    blueprint = Blueprint(cluster, defaults, image, env.settings.slice_family, operator_image, preload)
    blueprint = with_temporary_instance(blueprint)
    refused += source_conflicts(blueprint)
    if not accepted:
        refused += ownership_conflicts(blueprint, existing)

    facts = ClusterSnapshot(
        desired=desired_cluster(blueprint),
        instances=(),
        memory=cluster_facts.parse_saved_state(resource.get("status") or {}),
    )
    view = ClusterView(resource, now, blueprint, facts, {}, existing, pooler_pods=await _pooler_pods(blueprint, env))
    lease_problem = _store_lease(lease, view)
    name_conflicts = await ownership.find_name_conflicts(view, env)
    restore_problem = await check_restore_hold(view, env)
    view.closed_by, closed_for = closed_by
    env.upgrades.seen(key, facts.memory.updating_since)

    view.answers = await _query_agents(view, env)
    instances = _instances(view, name_conflicts)
    if (next_image := await read_next_image(view, instances, env)) is not None:
        view.blueprint = replace(view.blueprint, image=old_image.allowed_image(instances, next_image))
        instances = _instances(view, name_conflicts)  # The desired hashes depend on the image.
    blueprint = view.blueprint
    pods = (obj for ref, obj in view.existing.items() if ref.kind == "Pod")
    env.image_canary.seen(pods, {i.name for i in instances if i.pod is not None and i.pod.ready})
    if is_behind(view.lease.state if view.lease is not None else None, instances):
        # Usually the Lease just changed while the agents were being queried.
        lease = await env.kube.get("Lease", key.namespace, key.name)
        lease_problem = _store_lease(lease, view)

    refused += volume_conflicts(blueprint, instances, upgraded=recorded_version(lease) is not None)
    view.architectures = await architecture.read_architectures(view, env)
    if not accepted:
        refused += architecture.selector_conflicts(view)

    facts = replace(facts, instances=instances, next_image=next_image)
    given_passwords = await read_given_passwords(blueprint, env.kube, superuser_access=defaults.superuser_access)
    view.given_passwords = given_passwords.values
    advice = filter(None, (*given_passwords.advice, volume_replacement.advice(facts), architecture.mixed_advice(view)))
    facts = replace(facts, desired=replace(facts.desired, advice=(*facts.desired.advice, *advice)))
    without_password = tuple(s for s in credential_secrets(blueprint) if not desired_password(view, s))

    await plan_own_certificate(view, env)
    desired = desired_objects(view, instances, valid=not refused)
    authority, leaves = certificates_of(view, now)
    view.wanted = desired
    view.facts = replace(
        facts,
        lease=view.lease.state if view.lease is not None else None,
        lease_problem=lease_problem,
        erasing=ERASING in annotations_of(lease),
        refusals=tuple(refused),
        missing=tuple(ref for ref, obj in desired.items() if _needs_apply(obj, existing.get(ref), env, now)),
        surplus=tuple(surplus_objects(view)),
        taken=name_conflicts,
        unlabelled=ownership.unlabelled(view),
        unowned=ownership.unowned(view),
        certificates=plan_certificates(authority, leaves, now),
        poolers=tuple(cluster_facts.pooler(obj) for ref, obj in existing.items() if ref.kind == "Deployment"),
        config_generation=generation_of(desired[Ref("ConfigMap", names.config(key.name))]),
        restore_problem=restore_problem,
        restore_name=view.restore_name or view.facts.desired.restore_name,
        closed_for=closed_for,
        zones=env.zones,
        generation=metadata["generation"],
        crowded=env.upgrades.crowded(key, view.now, env.settings.updates_at_once),
        tried_by=env.image_canary.tried_by(key, view.blueprint.image, view.now),
        policy_noted=lease is None or _has_current_notes(lease, view.blueprint),
        passwords=without_password,
        awaited_passwords=given_passwords.missing,
        kept_passwords=tuple(s for s in without_password if passwords.saved_password(view, s)),
        passwords_changed=bool(passwords.pending_changes(view, name_conflicts) or passwords.pending_record(view)),
    )
    return view


def _needs_apply(desired: Object, actual: Object | None, env: Env, now: datetime) -> bool:
    """Return whether an object is missing, differs from its desired state, or has entries that must be removed."""
    matches = is_subset(comparable(desired), actual) or env.mutated_objects.expected(desired, actual, now)
    return (
        not matches
        or has_stale_pooler_entries(desired, actual)
        or has_stale_annotations(desired, actual)
        or has_stale_source_ranges(desired, actual, MANAGER)
    )


def _has_current_notes(lease: Object, blueprint: Blueprint) -> bool:
    notes = lease_notes(blueprint, lease["metadata"]["uid"])
    return annotations_of(lease).items() >= notes.items()


async def _pooler_pods(blueprint: Blueprint, env: Env) -> tuple[str, ...]:
    """Return the pooler Pods that the agents may mark as not ready. A new Pod raises an event on its Deployment.

    The EndpointSlices also name them, but agents can write slices, and must not choose their own permissions.
    """
    if blueprint.defaults.pooler is None or blueprint.defaults.pooler.instances < 2:
        return ()
    # Of both Services.
    pods = await env.kube.list("Pod", blueprint.namespace, names.pooler_selector(blueprint.name, ""))
    return tuple(sorted(pod["metadata"]["name"] for pod in pods))


def _store_lease(lease: Object | None, view: ClusterView) -> str:
    """Store the Lease in the view. Return why its state cannot be parsed, or an empty string if it can."""
    view.lease = None
    view.lease_object = lease
    if lease is None:
        return ""
    try:
        view.lease = from_manifest(lease)
    except ValueError as e:
        return str(e)
    return ""


def agent_addresses(view: ClusterView) -> dict[str, str]:
    """Return the IP address of each running Pod."""
    pods = {name: cluster_facts.pod(obj) for (kind, name), obj in view.existing.items() if kind == "Pod"}
    return {name: pod.ip for name, pod in pods.items() if pod.ip and pod.running}


async def _query_agents(view: ClusterView, env: Env) -> dict[str, Mapping[str, Any]]:
    """Query the agents of all running Pods, and return their responses by instance name."""
    credentials = status_credentials(view)
    if credentials is None:
        return {}
    limit = view.blueprint.defaults.health_timeout_milliseconds / 1000
    targets = agent_addresses(view)

    async def query_agent(instance: str, ip: str) -> Mapping[str, Any] | None:
        try:
            return await env.agents.poll(credentials, instance, ip, limit=limit)
        except MatriarchError:
            return None  # the missing response is itself a fact for the plan

    with env.worker_slots.waiting():
        answers = await asyncio.gather(*(query_agent(name, ip) for name, ip in targets.items()))
    return {name: answer for name, answer in zip(targets, answers, strict=True) if answer is not None}


def _instances(view: ClusterView, taken: tuple[Ref, ...]) -> tuple[Instance, ...]:
    """Return the facts of all desired and all existing instances."""
    blueprint = view.blueprint
    account = view.existing.get(Ref("ServiceAccount", blueprint.name))
    instances = []
    for name in sorted({*blueprint.instances, *view.there}, key=names.ordinal):
        pod = view.existing.get(Ref("Pod", name))
        claim = view.existing.get(Ref("PersistentVolumeClaim", name))
        response = view.answers.get(name)
        agent = cluster_facts.agent(response) if response is not None else None
        pod_facts = None
        if pod is not None:
            pod_facts = replace(
                cluster_facts.pod(pod, agent),
                locked_out=cluster_facts.locked_out(pod, account, response, view.now),
                lacks_archive_secrets=not archive.is_mounted(blueprint, pod),
            )
        instances.append(
            Instance(
                name=name,
                wanted_hash=pod_hash(blueprint, name),
                pod=pod_facts,
                claim=cluster_facts.claim(claim) if claim is not None else None,
                agent=agent,
                taken=any(ref in taken for ref in ownership.needs(blueprint.name, name)),
            )
        )
    return tuple(instances)
