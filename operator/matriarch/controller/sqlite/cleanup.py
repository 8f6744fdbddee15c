"""Apply the deletion policy to the volume of a deleted SQLite cluster. Without a Lease, only the PVC records it."""

from __future__ import annotations

import logging

from matriarch.controller.cluster.actions import delete_kept_secrets
from matriarch.controller.cluster.claims import delete_claim
from matriarch.controller.cluster.facts import never_provisioned
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.kube.client import Object
from matriarch.resources import names

log = logging.getLogger(__name__)


async def sweep_volume(key: Key, claim: Object, env: Env) -> None:
    """Delete the PVC and the Secret if the policy is `Delete`, or if the PVC never got a volume."""
    metadata = claim["metadata"]
    annotations = metadata["annotations"]
    if "deletionTimestamp" in metadata or annotations.get(names.POLICY_OF) != metadata["uid"]:
        return
    if annotations.get(names.DELETION_POLICY) == "Delete" or never_provisioned(claim):
        log.warning("%s was deleted: deleting volume %s", key, metadata["name"])
        await delete_kept_secrets(key.namespace, key.name, env)  # first, because only the PVC leads back here
        await delete_claim(key.namespace, key.name, metadata["name"], metadata["uid"], env)
