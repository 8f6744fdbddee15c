"""Execute the individual actions of a cluster plan. Each action is small and idempotent.

Every deletion has the observed uid as a precondition, and every change to the Lease's state has the observed
resourceVersion. `execute.py` orders the actions and decides which failures do not block the rest.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

from matriarch.common.errors import Refused, Unavailable
from matriarch.common.pki import new_password
from matriarch.controller.agent_client import AgentCredentials, AgentTimeout
from matriarch.controller.cluster import quota
from matriarch.controller.cluster.architecture import cluster_architecture
from matriarch.controller.cluster.claims import delete_claim
from matriarch.controller.cluster.credentials import certificates as cluster_certificates
from matriarch.controller.cluster.credentials import passwords
from matriarch.controller.cluster.lease_update import update_lease
from matriarch.controller.cluster.objects import ownership
from matriarch.controller.cluster.objects.desired import credentials
from matriarch.controller.cluster.objects.drift import has_stale_pooler_entries
from matriarch.controller.cluster.view import ERASING, ClusterView
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.settings import MANAGER
from matriarch.decide.cluster.action_text import describe_action
from matriarch.decide.cluster.actions import (
    Action,
    AdoptPod,
    Apply,
    BeginSwitchover,
    CreateClaim,
    CreateLease,
    CreatePod,
    DeleteClaim,
    DeletePod,
    DiscardClaim,
    FinishErasure,
    ForgetErasure,
    GrowClaim,
    IssueCertificates,
    KeepPasswords,
    Label,
    MakePassword,
    MoveBootstrap,
    RecordDeletionPolicy,
    RecordEvent,
    Remove,
    ReplaceClaim,
    RestartPostgres,
    RestoreLease,
    Resume,
    SetLeaving,
    TakeOver,
)
from matriarch.decide.cluster.facts import Ref, SavedState
from matriarch.decide.cluster.volume_growth import size_text
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.objects import labels_of
from matriarch.decide.replica_cluster import following
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError, Conflict, Forbidden, Invalid
from matriarch.resources import names
from matriarch.resources.claim import claim, lease_notes
from matriarch.resources.pod import pod

log = logging.getLogger(__name__)


async def execute_action(action: Action, view: ClusterView, env: Env, memory: SavedState) -> SavedState:
    namespace = view.blueprint.namespace
    if sentence := describe_action(action):
        log.info("DatabaseCluster %s/%s: %s", namespace, view.blueprint.name, sentence)
    match action:
        case Apply(ref):
            await _apply(view.wanted[ref], ref, view, env)
        case Label(Ref(kind, name)):
            labels = {"metadata": {"labels": ownership.labels(view, action.ref)}}
            view.existing[action.ref] = await env.kube.patch(kind, namespace, name, labels)
        case AdoptPod(instance):
            await _adopt_pod(instance, view, env)
        case Remove(Ref(kind, name)):
            existing = view.existing.get(action.ref)
            uid = existing["metadata"]["uid"] if existing is not None else None
            await env.kube.delete(kind, namespace, name, uid=uid)
        case IssueCertificates(certificates):
            await cluster_certificates.apply_certificate_plan(certificates, view, env)
        case MakePassword(secret, event):
            password = passwords.saved_password(view, secret) or new_password()
            await _apply(credentials(view, secret, password), Ref("Secret", secret), view, env)
            if event is not None:
                return await execute_action(event, view, env, memory)
        case KeepPasswords():
            await passwords.record_promotion(view, env)
            await passwords.save_passwords(view, env)
            await passwords.refresh_mounts(view, env)
        case CreateLease(bootstrap, follow, restore):
            begun = following.initial(bootstrap) if follow else lease_changes.initial(bootstrap, restore)
            await _create_lease(begun, view, env)
        case RestoreLease(state):
            await _restore_lease(state, view, env)
        case Resume(restore):
            await _swap(lambda state: lease_changes.resumed(state, restore), view, env)
        case RecordDeletionPolicy():
            assert view.lease_object is not None
            await _note_policy(view.lease_object["metadata"]["uid"], view, env)
        case MoveBootstrap(instance):
            await _swap(lambda state: replace(state, bootstrap=instance), view, env)
        case SetLeaving(instances):
            await _swap(lambda state: lease_changes.set_leaving(state, instances), view, env)
        case ForgetErasure():
            await _mark_lease(view, env, None)
        case FinishErasure():
            await _finish_erasure(view, env)
        case CreateClaim(instance, size):
            # Create the claim instead of applying it. Otherwise the later apply of its annotations would drop the spec.
            created = await env.kube.create(claim(view.blueprint, instance, size_text(size)))
            view.existing[Ref("PersistentVolumeClaim", instance)] = created
        case GrowClaim(instance):
            desired = view.blueprint.cluster.spec.storage.size
            merge = {"spec": {"resources": {"requests": {"storage": desired}}}}
            await env.kube.patch("PersistentVolumeClaim", namespace, instance, merge)
        case CreatePod(instance):
            # an earlier create succeeded but its response was lost; the next reconcile sees it
            with suppress(Conflict):
                await env.kube.create(_new_pod(instance, view))
        case DeletePod(instance, uid, why, replaced, upgrade):
            if replaced:
                if not _has_pod_prerequisites(instance, view):
                    return memory  # the new Pod could not start, and the cause is already reported
                await _dry_run_pod(instance, view, env)
                if upgrade:
                    await env.upgrades.recall(env.kube, env.settings.watch_namespace)
                if not await _try_start_replacement(view, env, upgrade=upgrade):
                    if upgrade:  # other clusters took the slots; the retry sees that this one waits and reports Ready
                        raise Unavailable(
                            f"other clusters are being updated first: the replacement of Pod {instance} must wait"
                        )
                    return memory
                if upgrade:
                    memory = replace(memory, updating_since=memory.updating_since or view.now)
            with suppress(Conflict):  # the Pod has already been replaced
                await env.kube.delete("Pod", namespace, instance, uid=uid)
            await env.recorder.record(view.resource, "PodDeleted", f"Pod {instance}: {why}.", kind="Normal")
        case DeleteClaim(instance, uid):
            await _delete_claim(instance, uid, view, env)
        case DiscardClaim(instance, uid):
            await env.kube.delete("PersistentVolumeClaim", namespace, instance, uid=uid)
        case ReplaceClaim(instance, uid):
            await _replace_claim(instance, uid, view, env)
        case RestartPostgres(instance, in_place):
            await _restart(instance, view, env, in_place=in_place)
        case BeginSwitchover():
            return await _switchover(action, view, env, memory)
        case TakeOver():
            return await _take_over(action, view, env, memory)
        case RecordEvent(reason, message, warning):
            await env.recorder.record(view.resource, reason, message, kind="Warning" if warning else "Normal")
    return memory


def _new_pod(instance: str, view: ClusterView) -> Object:
    uid = view.existing[Ref("PersistentVolumeClaim", instance)]["metadata"]["uid"]
    return pod(view.blueprint, instance, uid, view.architectures.get(instance) or cluster_architecture(view))


def _has_pod_prerequisites(instance: str, view: ClusterView) -> bool:
    """Return whether the objects that the instance's next Pod needs exist.

    The claim may have been deleted while the current Pod runs. A foreign Secret with the name of the application Secret
    is sufficient, because the current Pod uses it too.
    """
    app = Ref("Secret", view.blueprint.app_secret)
    own = (Ref("PersistentVolumeClaim", instance), Ref("Secret", names.instance_tls(instance)))
    return all(ref in view.existing for ref in own) and (app in view.existing or app in view.facts.taken)


async def _try_start_replacement(view: ClusterView, env: Env, *, upgrade: bool) -> bool:
    """Return whether this cluster may replace a Pod now, and register the start if so.

    This repeats the plan's check because clusters are reconciled concurrently. Another cluster may have taken the last
    upgrade slot, or become the canary for the image.
    """
    if len(view.blueprint.instances) == 1 and view.facts.serving:  # an instance that is down risks nothing
        await env.image_canary.choose_successor(view.blueprint.image, view.now, env.kube, env.settings)
    key = Key("DatabaseCluster", view.blueprint.namespace, view.blueprint.name)
    if upgrade and env.upgrades.crowded(key, view.now, env.settings.updates_at_once):
        return False
    if not env.image_canary.begin(key, view.blueprint.image, view.now):
        return False
    if upgrade:
        env.upgrades.begin(key, view.now)
    return True


async def _dry_run_pod(instance: str, view: ClusterView, env: Env) -> None:
    """Check with a dry run that the API server would admit the new Pod, before the old one is deleted.

    Otherwise a missing priority class or a namespace policy would leave the cluster one instance short. Raises
    Forbidden, Invalid or WebhookUnavailable.
    """
    try:
        await env.kube.create(_new_pod(instance, view), dry_run=True)
    except Conflict:
        return  # the name conflict is checked last, so admission has passed
    except Forbidden as e:
        # The old Pod still counts against the quota.
        if not quota.fits_as_replacement(str(e), view.existing[Ref("Pod", instance)]):
            raise
    except Invalid as e:
        if not e.lacks_dry_run:
            raise


async def _apply(obj: Object, ref: Ref, view: ClusterView, env: Env) -> None:
    """Apply an object. One that did not exist is only created, never overwritten.

    A foreign object of the same name may have appeared since the read. The next reconcile reports it.
    """
    write = env.kube.apply if ref in view.existing else env.kube.apply_new
    view.existing[ref] = await write(obj, manager=MANAGER)
    # Apply leaves keys that another field manager co-owns, as after the Secret was restored from a copy.
    if has_stale_pooler_entries(obj, view.existing[ref]):
        stale = {k: None for k in view.existing[ref]["data"] if k.startswith("pooler") and k not in obj["data"]}
        view.existing[ref] = await env.kube.patch(ref.kind, view.blueprint.namespace, ref.name, {"data": stale})
    env.mutated_objects.applied(obj, view.existing[ref], view.now)


async def _create_lease(begun: LeaseState, view: ClusterView, env: Env) -> None:
    created = await env.kube.create(_lease(begun, view))
    await _note_policy(created["metadata"]["uid"], view, env)


async def _note_policy(uid: str, view: ClusterView, env: Env) -> None:
    blueprint = view.blueprint
    note = {"metadata": {"uid": uid, "annotations": lease_notes(blueprint, uid)}}
    view.lease = lease_codec.from_manifest(await env.kube.patch("Lease", blueprint.namespace, blueprint.name, note))


async def _restore_lease(state: LeaseState, view: ClusterView, env: Env) -> None:
    """Replace the observed Lease, or create one if there was none. A concurrent write causes a conflict."""
    manifest = _lease(state, view)
    if (old := view.lease_object) is None:
        view.lease = lease_codec.from_manifest(await env.kube.create(manifest))
        return
    meta = old["metadata"]
    manifest["metadata"] |= {
        k: meta[k] for k in ("uid", "resourceVersion", "finalizers", "ownerReferences") if meta.get(k)
    }
    manifest["metadata"]["labels"] = {**(meta.get("labels") or {}), **manifest["metadata"]["labels"]}
    manifest["metadata"]["annotations"] = {**(meta.get("annotations") or {}), **manifest["metadata"]["annotations"]}
    view.lease = lease_codec.from_manifest(await env.kube.replace(manifest))


def _lease(state: LeaseState, view: ClusterView) -> Object:
    manifest = lease_codec.to_manifest(
        state,
        cluster=view.blueprint.name,
        namespace=view.blueprint.namespace,
        renew_time=f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}Z",
        labels=names.labels(view.blueprint.name),
        resource_version="",
    )
    manifest["metadata"]["annotations"] |= lease_notes(view.blueprint)
    return manifest


async def _swap(derive: Callable[[LeaseState], LeaseState], view: ClusterView, env: Env) -> None:
    assert view.lease is not None
    view.lease = await update_lease(env.kube, view.lease, derive)


async def _mark_lease(view: ClusterView, env: Env, value: str | None) -> None:
    merge: Object = {"metadata": {"annotations": {ERASING: value}}}
    await env.kube.patch("Lease", view.blueprint.namespace, view.blueprint.name, merge)


async def _finish_erasure(view: ClusterView, env: Env) -> None:
    """Delete the Secrets and the Lease once the data has been erased. The backup key stays, because the backups do."""
    namespace = view.blueprint.namespace
    cluster = view.blueprint.name
    await delete_kept_secrets(namespace, cluster, env)
    await env.kube.delete("Lease", namespace, cluster)


async def delete_kept_secrets(namespace: str, cluster: str, env: Env) -> None:
    """Delete the Secrets that outlive the DatabaseCluster but not its data.

    A Secret without the cluster's label is skipped, because it may have another owner by now.
    """
    logins = (*names.both_names(names.app_secret(cluster)), *names.both_names(names.superuser_secret(cluster)))
    for secret in (*logins, names.authority(cluster)):
        existing = await env.kube.get("Secret", namespace, secret)
        if existing is not None and labels_of(existing).get(names.CLUSTER_LABEL) == cluster:
            await env.kube.delete("Secret", namespace, secret, uid=existing["metadata"]["uid"])


async def _delete_claim(instance: str, uid: str, view: ClusterView, env: Env) -> None:
    """Delete an instance's claim. This destroys data, so the Lease is checked again immediately before."""
    namespace = view.blueprint.namespace
    cluster = view.blueprint.name
    lease = await env.kube.get("Lease", namespace, cluster)
    state = lease_codec.from_manifest(lease).state if lease is not None else None
    kept = replace(view.facts, lease=state).short_of_copies
    if state is None or state.names_instance(instance) or instance not in state.leaving or kept:
        raise Unavailable(f"the Lease {cluster} changed: the volume of {instance} is kept for now")
    with suppress(Conflict):
        await delete_claim(namespace, cluster, instance, uid, env)
    message = f"Volume {instance} deleted: the instance was removed and the cluster does not need its copy."
    await env.recorder.record(view.resource, "VolumeDeleted", message, kind="Normal")


async def _replace_claim(instance: str, uid: str, view: ClusterView, env: Env) -> None:
    """Delete a replica's claim, unless its next Pod would be rejected or the primary has changed since the plan."""
    namespace = view.blueprint.namespace
    cluster = view.blueprint.name
    if Ref("Pod", instance) in view.existing:
        await _dry_run_pod(instance, view, env)
    lease = await env.kube.get("Lease", namespace, cluster)
    planned = view.facts.lease
    if lease is None or planned is None or lease_codec.from_manifest(lease).state.holder != planned.holder:
        raise Unavailable(f"the Lease {cluster} changed: the volume of {instance} is kept for now")
    await delete_claim(namespace, cluster, instance, uid, env)
    message = f"Volume {instance} deleted: spec.storage changed, and all other instances have caught up."
    await env.recorder.record(view.resource, "VolumeDeleted", message, kind="Normal")


async def _adopt_pod(instance: str, view: ClusterView, env: Env) -> None:
    """Add the owner reference to a Pod.

    A rejection is only logged, because only a node drain needs the reference and the next Pod is created with it.
    """
    uid = view.existing[Ref("Pod", instance)]["metadata"]["uid"]
    merge = {"metadata": {"uid": uid, "ownerReferences": view.blueprint.owners}}
    try:
        await env.kube.patch("Pod", view.blueprint.namespace, instance, merge)
    except ApiError as e:
        log.warning("cannot set the owner of Pod %s/%s: %s", view.blueprint.namespace, instance, e)


async def _restart(instance: str, view: ClusterView, env: Env, *, in_place: bool) -> None:
    try:
        await env.agents.restart(*_agent(view, instance), in_place=in_place)
    except Refused as e:
        message = f"{instance} did not restart: {e}"
        await env.recorder.record(view.resource, "RestartRefused", message, kind="Warning")
        return
    await env.recorder.record(view.resource, "Restarting", f"Restarting PostgreSQL on {instance}.", kind="Normal")


async def _switchover(action: BeginSwitchover, view: ClusterView, env: Env, memory: SavedState) -> SavedState:
    try:
        await env.agents.switchover(*_agent(view, action.holder), action.to)
    except AgentTimeout:  # the switchover may have started; later reconciles see it in the Lease
        return memory
    except (Refused, Unavailable) as e:
        text = f"Switchover to {action.to} ({action.why}) did not start: {e}"
        await env.recorder.record(view.resource, "SwitchoverRefused", text, kind="Warning")
        return _with_aborted_switchover(memory, e, view)
    message = f"Switching over from {action.holder} to {action.to} ({action.why})."
    await env.recorder.record(view.resource, "SwitchingOver", message, kind="Normal")
    return memory


def _with_aborted_switchover(memory: SavedState, problem: Exception, view: ClusterView) -> SavedState:
    assert memory.switchover is not None
    failed = replace(memory.switchover, state="aborted", finished=view.now, message=str(problem))
    return replace(memory, switchover=failed)


async def _take_over(action: TakeOver, view: ClusterView, env: Env, memory: SavedState) -> SavedState:
    try:
        await env.agents.take_over(*_agent(view, action.to), action.epoch)
    except AgentTimeout:  # the takeover may have happened; later reconciles see it in the Lease
        return memory
    except (Refused, Unavailable) as e:
        text = f"Forced takeover by {action.to} failed: {e}"
        await env.recorder.record(view.resource, "TakeoverRefused", text, kind="Warning")
        return _with_aborted_switchover(memory, e, view)
    lost = "its former volume" if action.to == view.facts.holder else view.facts.holder
    text = f"{action.to} took over from {lost} by force. See the PossibleLoss condition for what may be lost."
    await env.recorder.record(view.resource, "TakenOver", text, kind="Warning")
    return memory


def _agent(view: ClusterView, instance: str) -> tuple[AgentCredentials, str, str]:
    """Return the credentials, name and address for a call to an instance's agent. Raises Unavailable."""
    instance_facts = view.facts.get(instance)
    agent_credentials = view.agent_credentials
    if agent_credentials is None or instance_facts is None or instance_facts.pod is None or not instance_facts.pod.ip:
        raise Unavailable(f"{instance} has no address")
    return agent_credentials, instance, instance_facts.pod.ip
