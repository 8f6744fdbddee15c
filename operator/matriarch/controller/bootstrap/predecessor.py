"""Keep a new SQLite, multi-primary or sharded cluster from starting empty if an earlier one of its name left backups.

Such a cluster does not restore itself. It stalls before it has a volume, and names a Restore. That Restore fills the
waiting cluster, which need not be deleted first, since Git would create it again.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from dataclasses import replace

from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.api.cluster.defaults import with_default_shipping
from matriarch.controller.backup.context import BackupContext, cluster_store_location, gather
from matriarch.controller.backup.store import restore_source
from matriarch.controller.bootstrap import search
from matriarch.controller.bootstrap.state import BootstrapPhase, is_searching
from matriarch.controller.bootstrap.status import forget_search, write_status
from matriarch.controller.env import Env
from matriarch.controller.settings import MANAGER
from matriarch.decide.restore.predecessor import Choice, SearchResult, merge
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.rbac import job_access, service_account

_MAX_LISTED = 4  # predecessors in one message
_NAME_DIGITS = 5  # of the cluster's UID, so that the Restore of an earlier rebuild does not have the same name


async def require_no_predecessor(resource: Object, blueprint: Blueprint, env: Env, member: str = "") -> Verdict | None:
    """Return why a cluster without volumes must wait, or None if it may start empty.

    A parent has no backups of its own, so it searches for those of its first `member`, with that member's account.
    """
    if not is_searching(blueprint.cluster):
        await forget_search(env, resource)
        return None
    if blueprint.cluster.status.bootstrap is None:
        await write_status(env, resource, BootstrapStatus(phase=BootstrapPhase.SEARCHING))
    for manifest in _member_account(blueprint, member) if member else job_access(blueprint):
        if await env.kube.get(manifest["kind"], blueprint.namespace, manifest["metadata"]["name"]) is None:
            await env.kube.apply_new(manifest, manager=MANAGER)
    context = await gather(blueprint.namespace, blueprint.name, env)
    if context.cluster is None or context.cluster.metadata.uid != blueprint.cluster.metadata.uid:
        return search.PREPARING
    context = replace(context, name=member or blueprint.name)

    listed = await search.run_jobs(env, context, "list")
    if listed.obstacle is not None:
        return await search.report_obstacle(env, context, "list", listed, listed.obstacle)
    if merge(listed.results):
        verdict = Verdict.stalled("PredecessorFound", _advice(blueprint, context, listed.results))
        return await search.report_obstacle(env, context, "list", listed, verdict)
    return await search.start_empty(env, context, "list")


def _member_account(blueprint: Blueprint, member: str) -> list[Object]:
    """The member takes the account over when it is created."""
    account = service_account(blueprint, names.backup_account(member))
    account["metadata"]["labels"] = names.labels(member)
    return [account]


def _advice(blueprint: Blueprint, context: BackupContext, results: Mapping[str, SearchResult]) -> str:
    found = merge(results)
    listed = "; ".join(f"{choice.candidate} in store {choice.store}" for choice in found[:_MAX_LISTED])
    if context.is_sqlite:
        spec = _shipped_changes(context, results, found[0]) or _last_backup(context, found[0])
    else:
        spec = _members(blueprint, context, found[0])
    restore = {
        "apiVersion": blueprint.cluster.api_version,
        "kind": "Restore",
        "metadata": {
            "name": f"{blueprint.name}-rebuild-{blueprint.cluster.metadata.uid[:_NAME_DIGITS]}",
            "namespace": blueprint.namespace,
        },
        "spec": {**spec, "target": {"cluster": blueprint.name}},
    }
    command = f"echo {shlex.quote(json.dumps(restore))} | kubectl create -f -"
    return f"An earlier cluster of this name left data: {listed}. To restore the latest, run `{command}`."


def _shipped_changes(context: BackupContext, results: Mapping[str, SearchResult], latest: Choice) -> Object | None:
    """Return the spec of a Restore from SQLite's changes. Their store need not be that of the latest backup."""
    assert context.cluster is not None
    settings = with_default_shipping(context.cluster)
    if settings is None or settings.shipping_store is None or settings.shipping_store.name not in results:
        return None
    store = settings.shipping_store.name
    method = "pages" if settings.ships_pages else "litestream"
    folder = latest.candidate.folder
    if not any(candidate.folder == folder and method in candidate.shipped for candidate in results[store].candidates):
        return None
    return {"source": _source(context, store, folder, method), "recoveryTarget": {"to": "latest"}}


def _last_backup(context: BackupContext, latest: Choice) -> Object:
    return {"source": _source(context, latest.store, latest.candidate.folder)}


def _members(blueprint: Blueprint, context: BackupContext, latest: Choice) -> Object:
    source = _source(context, latest.store, "")
    del source["store"]["cluster"]
    source["store"]["parent"] = f"{blueprint.namespace}/{blueprint.name}"
    return {"source": source}


def _source(context: BackupContext, store: str, folder: str, method: str | None = None) -> Object:
    location = cluster_store_location(context, store)
    assert location is not None
    return restore_source(replace(location, folder=folder), method, None)
