"""Determine whether an object with a name that the cluster needs belongs to the cluster.

Listing by label finds the cluster's own objects. Any that the lists miss are fetched by name. Such an object either
does not exist, has lost its label, or is foreign. A foreign object is never modified or deleted.
"""

from __future__ import annotations

import asyncio

from matriarch.controller.cluster.credentials.certificates import leaf_secrets
from matriarch.controller.cluster.objects.desired import credential_secrets
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.settings import MANAGER
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.ha.lease_codec import ANNOTATION
from matriarch.decide.objects import is_owned_by, labels_of
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.claim import disruption_budget
from matriarch.resources.pooler import pooler
from matriarch.resources.rbac import access, pooler_readiness_access
from matriarch.resources.services import services, slices

_WITHOUT_OWNER = frozenset({"Pod", "PersistentVolumeClaim", "Secret"})


def belongs_to_cluster(obj: Object, cluster: str, uid: str) -> bool:
    """Return whether the object belongs to the cluster, by its owner reference or its label.

    Objects that outlive the resource have no owner reference. For those, the controller's entry in `managedFields` also
    counts.
    """
    metadata = obj["metadata"]
    if is_owned_by(obj, uid):
        return True
    if (label := (metadata.get("labels") or {}).get(names.CLUSTER_LABEL)) is not None:
        return bool(label == cluster)
    return obj["kind"] in _WITHOUT_OWNER and any(
        f.get("manager") == MANAGER for f in metadata.get("managedFields") or ()
    )


def names_of(view: ClusterView) -> list[Ref]:
    """Return a reference to every object that the cluster has or should have, except its Lease."""
    blueprint = view.blueprint
    instances = tuple(sorted({*blueprint.instances, *view.there}))
    drawn = [*access(blueprint, ()), *services(blueprint), *slices(blueprint, instances), *pooler(blueprint)]
    drawn += pooler_readiness_access(blueprint, view.pooler_pods)
    if (budget := disruption_budget(blueprint)) is not None:
        drawn.append(budget)
    return [
        *(Ref(o["kind"], o["metadata"]["name"]) for o in drawn),
        Ref("ConfigMap", names.config(blueprint.name)),
        Ref("Secret", names.insights_secret(blueprint.name)),
        *(
            Ref("Secret", s)
            for s in (names.authority(blueprint.name), *credential_secrets(blueprint), *leaf_secrets(view))
        ),
        *(Ref(kind, i) for kind in ("PersistentVolumeClaim", "Pod") for i in blueprint.instances),
    ]


async def find_name_conflicts(view: ClusterView, env: Env) -> tuple[Ref, ...]:
    """Add the cluster's unlabelled objects to the view, and return the references that foreign objects occupy."""
    blueprint = view.blueprint
    unseen = [ref for ref in names_of(view) if ref not in view.existing]
    objects = await asyncio.gather(*(env.kube.get(kind, blueprint.namespace, name) for kind, name in unseen))
    taken = []
    for ref, obj in zip(unseen, objects, strict=True):
        if obj is not None and belongs_to_cluster(obj, blueprint.name, blueprint.cluster.metadata.uid):
            view.existing[ref] = obj
        elif obj is not None:
            taken.append(ref)
    if view.lease_object is not None and _is_foreign_lease(view.lease_object, blueprint.name):
        taken.append(Ref("Lease", blueprint.name))
    return tuple(taken)


def _is_foreign_lease(lease: Object, cluster: str) -> bool:
    metadata = lease["metadata"]
    return (metadata.get("labels") or {}).get(names.CLUSTER_LABEL) != cluster and ANNOTATION not in (
        metadata.get("annotations") or {}
    )


def needs(cluster: str, instance: str) -> tuple[Ref, ...]:
    """Return the objects that must belong to the cluster before a Pod is created for this instance."""
    return (
        Ref("ServiceAccount", cluster),
        Ref("Secret", names.instance_tls(instance)),
        Ref("PersistentVolumeClaim", instance),
        Ref("Pod", instance),
    )


def unlabelled(view: ClusterView) -> tuple[Ref, ...]:
    """Return the cluster's objects that have lost the cluster label, except those that the next apply relabels."""
    return tuple(
        ref
        for ref, obj in view.existing.items()
        if ref not in view.wanted and labels_of(obj).get(names.CLUSTER_LABEL) != view.blueprint.name
    )


def unowned(view: ClusterView) -> tuple[str, ...]:
    """Return the instances whose Pods have no owner, or are owned only by another DatabaseCluster."""
    blueprint = view.blueprint
    return tuple(
        ref.name
        for ref, obj in view.existing.items()
        if ref.kind == "Pod"
        and names.is_instance(blueprint.name, ref.name)
        and _lacks_owner(obj, blueprint.cluster.metadata.uid)
    )


def _lacks_owner(pod: Object, uid: str) -> bool:
    owners = pod["metadata"].get("ownerReferences") or ()
    return all(o["kind"] == "DatabaseCluster" and o["uid"] != uid for o in owners)


def labels(view: ClusterView, ref: Ref) -> dict[str, str]:
    """Return the labels that this object of the cluster should have."""
    cluster = view.blueprint.name
    instance = next((i for i in names.instances(cluster, 9) if ref.name in (i, names.instance_tls(i))), None)
    return names.labels(cluster, instance)
