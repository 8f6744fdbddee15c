"""Issue a short-lived superuser certificate for one Restore, and delete it when the Restore ends."""

from __future__ import annotations

import base64
from datetime import datetime, timedelta

from matriarch.common import pki
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.env import Env
from matriarch.decide.restore.live import is_live
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.jobs.job import SLOW_DEADLINE, labels

BEYOND = timedelta(hours=1)
"""How long the certificate stays valid after the Job's deadline."""


def secret_name(cluster: str) -> str:
    """Return the name of the certificate's Secret, such as `orders-restore-tls`."""
    return f"{cluster}-restore-tls"


def secret_of(restore: Object, cluster: str) -> str:
    """Return the Secret of this Restore. Those that work in a running cluster may overlap, so each has its own."""
    return secret_name(f"{cluster}-{restore['metadata']['uid'][:8]}" if is_live(restore["spec"]) else cluster)


async def grant(env: Env, restore: Object, cluster: str, now: datetime) -> None:
    """Issue the certificate unless this Restore already has it. The Secret is deleted with the Restore at the latest.

    Raises Unavailable while the cluster has no CA to sign it.
    """
    namespace, uid = restore["metadata"]["namespace"], restore["metadata"]["uid"]
    name = secret_of(restore, cluster)
    there = await env.kube.get("Secret", namespace, name)
    if there is not None:
        if _belongs(there, uid):
            return
        if not labels(cluster, "restore").items() <= (there["metadata"].get("labels") or {}).items():
            raise Refused(
                f"Secret {name} does not belong to the operator, and the restore needs this "
                "name for its certificate. Nothing was restored. Give your Secret another name.",
                reason="NameTaken",
            )
        await env.kube.delete("Secret", namespace, name, uid=there["metadata"]["uid"])
    authority = await env.kube.get("Secret", namespace, names.authority(cluster))
    certificate, key = pki.text(authority, "tls.crt"), pki.text(authority, "tls.key")
    if not certificate or not key:
        raise Unavailable(f"cluster {cluster} has no CA yet")
    life = timedelta(seconds=SLOW_DEADLINE) + BEYOND
    pair = pki.issue(pki.Pair(certificate, key), "postgres", (), now, life, server=False)
    of_backups = await env.kube.get("Secret", namespace, names.backup_tls(cluster))  # includes the CA of `spec.tls`
    bundle = pki.text(of_backups, "ca.crt") or pki.text(authority, "ca.crt")
    data = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": bundle}
    await env.kube.create(
        {
            "apiVersion": "v1",
            "kind": "Secret",
            "type": "Opaque",
            "metadata": {
                "name": name,
                "namespace": namespace,
                "labels": labels(cluster, "restore"),
                "ownerReferences": [
                    {
                        "apiVersion": restore["apiVersion"],
                        "kind": "Restore",
                        "name": restore["metadata"]["name"],
                        "uid": uid,
                        "controller": True,
                        "blockOwnerDeletion": False,
                    }
                ],
            },
            "data": {file: base64.b64encode(text.encode()).decode() for file, text in data.items()},
        }
    )


async def revoke(env: Env, restore: Object, cluster: str) -> None:
    """Delete the certificate's Secret if it belongs to this Restore."""
    namespace = restore["metadata"]["namespace"]
    name = secret_of(restore, cluster)
    there = await env.kube.get("Secret", namespace, name)
    if there is not None and _belongs(there, restore["metadata"]["uid"]):
        await env.kube.delete("Secret", namespace, name, uid=there["metadata"]["uid"])


def _belongs(secret: Object, uid: str) -> bool:
    return any(ref.get("uid") == uid for ref in secret["metadata"].get("ownerReferences") or ())
