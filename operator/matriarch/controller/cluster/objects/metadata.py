"""Bring the labels and annotations of a cluster's existing objects in line with its spec."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.env import Env
from matriarch.decide.cluster.facts import Ref
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError, Forbidden, Invalid, NotFound, WebhookUnavailable
from matriarch.resources.members import SERVES_LABEL
from matriarch.resources.metadata import KINDS, has_record, metadata_patch


async def sync_metadata(cluster: DatabaseCluster, existing: dict[Ref, Object], env: Env) -> ApiError | None:
    """Patch the objects whose custom metadata is outdated, and update `existing`.

    Call this before applying any object, because an apply overwrites the record of the keys to remove. A patch that a
    policy rejects is returned instead of raised, so that it never delays the recovery of an instance.
    """
    templates = [obj["spec"]["template"] for ref, obj in existing.items() if ref.kind == "Deployment"]
    has_custom = cluster.spec.metadata or SERVES_LABEL in cluster.metadata.labels
    if not (has_custom or any(map(has_record, (*existing.values(), *templates)))):
        return None
    # The Pods of poolers and Jobs, the backup key and the volumes of local stores do not have the cluster's label.
    labels = {"app.kubernetes.io/instance": cluster.name, "app.kubernetes.io/managed-by": "matriarch"}
    namespace = cluster.metadata.namespace
    lists = await asyncio.gather(*(env.kube.list(kind, namespace, labels) for kind in KINDS))
    by_ref = {Ref(obj["kind"], obj["metadata"]["name"]): obj for objects in lists for obj in objects}
    for name in cluster.password_sources:
        by_ref.pop(Ref("Secret", name), None)
    refused = None
    # The objects in `existing` go last, because their records make the next reconcile finish an interrupted removal.
    for ref in sorted(by_ref, key=lambda ref: ref in existing):
        obj = existing.get(ref, by_ref[ref])
        if not (patch := metadata_patch(cluster, obj)):
            continue
        try:
            with suppress(NotFound):
                patched = await env.kube.patch(ref.kind, namespace, ref.name, {"metadata": patch})
                if ref in existing and _same_content(patched, obj):
                    existing[ref] = patched
        except WebhookUnavailable as error:
            return error  # each further attempt would take as long
        except (Forbidden, Invalid) as error:
            refused = error
    return refused


def _same_content(patched: Object, before: Object) -> bool:
    """Return whether the plan's facts still hold. Otherwise a later write must see the old version, and conflict."""
    return bool(patched["metadata"]["uid"] == before["metadata"]["uid"] and patched.get("data") == before.get("data"))
