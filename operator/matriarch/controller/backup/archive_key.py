"""The key of a cluster that archives before it has made its first backup: made now, by the rules of backups' keys."""

from __future__ import annotations

import json
from dataclasses import replace

from matriarch.controller.backup import encryption_key, store
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.actions import Apply, Plan
from matriarch.decide.cluster.facts import Ref
from matriarch.kube.cluster_backups import backups_of
from matriarch.kube.errors import ApiError, Forbidden, Invalid, WebhookUnavailable
from matriarch.resources import names
from matriarch.resources.config import KEY


async def ensure(view: ClusterView, env: Env) -> ApiError | None:
    """Nothing for a cluster that does not archive, or whose key is the user's to make. Returns why a policy, a quota or
    a webhook refuses it: a lost Pod comes back all the same."""
    b = view.blueprint
    wanted = b.defaults.wal_archive
    key = b.defaults.backup_keys[wanted.name] if wanted is not None else None
    if wanted is None or key is None or key.name != encryption_key.made_for(b.name):
        return None
    if await env.kube.get("Secret", b.namespace, key.name) is not None:
        return None
    place = store.StoreLocation(store=wanted.store, folder="", key=key, cluster=b.name)
    try:
        await encryption_key.ensure(
            env.kube, b.namespace, b.name, place, await backups_of(env.kube, b.namespace, b.name)
        )
    except (Forbidden, Invalid, WebhookUnavailable) as e:
        return None if wanted.waits else e
    return None


def held_back(plan: Plan, view: ClusterView) -> Plan:
    """While there is no key: all but the news by which a cluster begins to archive, for its WAL would only pile up."""
    config = Ref("ConfigMap", names.config(view.blueprint.name))
    told = view.existing.get(config)
    if told is not None and "archive" in json.loads(told["data"][KEY]):
        return plan
    return replace(plan, actions=tuple(a for a in plan.actions if a != Apply(config)))
