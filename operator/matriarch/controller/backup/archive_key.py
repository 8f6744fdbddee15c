"""Create the encryption key of a cluster that archives WAL before its first backup.

The rules are the same as for the key of backups; see `encryption_key.py`.
"""

from __future__ import annotations

import json
from dataclasses import replace

from matriarch.controller.backup import encryption_key, store
from matriarch.controller.bootstrap.state import is_searching
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.actions import Apply, Plan
from matriarch.decide.cluster.facts import Ref
from matriarch.kube.errors import ApiError, Forbidden, Invalid, WebhookUnavailable
from matriarch.kube.listing import backups_of
from matriarch.resources import names
from matriarch.resources.config import KEY


async def ensure(view: ClusterView, env: Env) -> ApiError | None:
    """Create the key if it is missing, unless the cluster does not archive WAL or the user supplies the key.

    If a policy, a quota or a webhook rejects the Secret, the error is returned instead of raised, so that the reconcile
    can still recreate a lost Pod.
    """
    blueprint = view.blueprint
    desired = blueprint.defaults.wal_archive
    key = blueprint.defaults.backup_keys[desired.name] if desired is not None else None
    if desired is None or key is None or key.name != encryption_key.generated_secret_name(blueprint.name):
        return None
    if is_searching(blueprint.cluster) or await env.kube.get("Secret", blueprint.namespace, key.name) is not None:
        return None
    place = store.StoreLocation(store=desired.store, folder="", key=key, cluster=blueprint.name)
    try:
        await encryption_key.ensure(
            env.kube,
            blueprint.namespace,
            blueprint.name,
            place,
            await backups_of(env.kube, blueprint.namespace, blueprint.name),
        )
    except (Forbidden, Invalid, WebhookUnavailable) as e:
        return None if desired.waits else e
    return None


def postpone_archiving(plan: Plan, view: ClusterView) -> Plan:
    """Return the plan without the ConfigMap update that would start WAL archiving.

    This applies while the key is missing, because WAL that cannot be archived would accumulate on the volume.
    """
    config = Ref("ConfigMap", names.config(view.blueprint.name))
    config_map = view.existing.get(config)
    if config_map is not None and "archive" in json.loads(config_map["data"][KEY]):
        return plan
    return replace(plan, actions=tuple(a for a in plan.actions if a != Apply(config)))
