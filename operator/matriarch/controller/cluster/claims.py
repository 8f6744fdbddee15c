"""Delete an instance's claim, and keep finished Jobs from delaying the deletion.

Kubernetes keeps a claim while any Pod refers to it, even a terminated one, and the Pod of a finished backup stays for
minutes. A user who deletes and recreates a cluster would have to wait for that.
"""

from __future__ import annotations

import math
from contextlib import suppress

from matriarch.common.errors import MatriarchError
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import expire_soon
from matriarch.kube.client import Object
from matriarch.resources import names

_READ_TIMEOUT = 10
"""Seconds allowed for copying a Job's result into a status. If the result is missed, the next Job reports it again."""


async def delete_claim(namespace: str, cluster: str, name: str, uid: str, env: Env) -> None:
    """Delete the claim, and shorten the TTL of the Jobs that mount it.

    Raises Conflict if the claim has been replaced, or Unavailable.
    """
    await env.kube.delete("PersistentVolumeClaim", namespace, name, uid=uid)
    with suppress(MatriarchError):  # on failure, the claim stays until the Jobs expire as usual
        for job in await env.kube.list("Job", namespace, {names.BACKUP_OF_LABEL: cluster}):
            if _mounts(job, name) and job["spec"].get("ttlSecondsAfterFinished", math.inf) > _READ_TIMEOUT:
                await expire_soon(env, job, _READ_TIMEOUT)


def _mounts(job: Object, claim: str) -> bool:
    volumes = job["spec"]["template"]["spec"].get("volumes") or ()
    return any((volume.get("persistentVolumeClaim") or {}).get("claimName") == claim for volume in volumes)
