"""How an instance's volume is deleted, so that nothing holds it longer than it must.

No claim goes while a Pod names it, also one that has ended, and the Pod of a finished backup stays for minutes. Who
deletes a cluster and makes it again would wait for that.
"""

from __future__ import annotations

from contextlib import suppress

from matriarch.common.errors import MatriarchError
from matriarch.controller.env import Env
from matriarch.kube.client import Object
from matriarch.resources import names

_READ_WITHIN = 10
"""Seconds for the result of a Job to get into a status. What nobody read is told again by the next one."""


async def delete_claim(namespace: str, cluster: str, name: str, uid: str, env: Env) -> None:
    """Raises Conflict when it is another one by now, Unavailable."""
    await env.kube.delete("PersistentVolumeClaim", namespace, name, uid=uid)
    with suppress(MatriarchError):  # then it takes as long as the Jobs are kept
        for job in await env.kube.list("Job", namespace, {names.BACKUP_OF_LABEL: cluster}):
            if _mounts(job, name) and (job["spec"].get("ttlSecondsAfterFinished") or 0) > _READ_WITHIN:
                shorter = {"spec": {"ttlSecondsAfterFinished": _READ_WITHIN}}
                await env.kube.patch("Job", namespace, job["metadata"]["name"], shorter)


def _mounts(job: Object, claim: str) -> bool:
    volumes = job["spec"]["template"]["spec"].get("volumes") or ()
    return any((volume.get("persistentVolumeClaim") or {}).get("claimName") == claim for volume in volumes)
