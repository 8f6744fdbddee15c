"""Issue a short-lived superuser certificate for one Restore, and delete it when the Restore ends."""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.common import pki
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.env import Env
from matriarch.decide.objects import child_metadata, is_owned_by, labels_of, secret_data
from matriarch.decide.restore.live import is_live
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.jobs.job import SLOW_DEADLINE, labels

VALIDITY_MARGIN = timedelta(hours=1)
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
    namespace = restore["metadata"]["namespace"]
    uid = restore["metadata"]["uid"]
    name = secret_of(restore, cluster)
    existing = await env.kube.get("Secret", namespace, name)
    if existing is not None:
        if is_owned_by(existing, uid):
            return
        if not labels(cluster, "restore").items() <= labels_of(existing).items():
            raise Refused(
                f"Secret {name} does not belong to the operator, and the restore needs this "
                "name for its certificate. Nothing was restored. Give your Secret another name.",
                reason="NameTaken",
            )
        await env.kube.delete("Secret", namespace, name, uid=existing["metadata"]["uid"])
    files = await client_files(
        env, namespace, cluster, "postgres", now, timedelta(seconds=SLOW_DEADLINE) + VALIDITY_MARGIN
    )
    metadata = child_metadata(restore, name, labels(cluster, "restore"))
    await env.kube.create({"kind": "Secret", "type": "Opaque", "metadata": metadata, "data": secret_data(files)})


async def client_files(
    env: Env, namespace: str, cluster: str, login: str, now: datetime, life: timedelta
) -> dict[str, str]:
    """Issue a Job's client certificate, and return the files of its Secret. Raises Unavailable without a CA."""
    authority = await env.kube.get("Secret", namespace, names.authority(cluster))
    signer = pki.pair_in(authority)
    if not signer.certificate or not signer.key:
        raise Unavailable(f"cluster {cluster} has no CA yet")
    pair = pki.issue(signer, login, (), now, life, server=False)
    of_backups = await env.kube.get("Secret", namespace, names.backup_tls(cluster))  # includes the CA of `spec.tls`
    bundle = pki.text(of_backups, "ca.crt") or pki.text(authority, "ca.crt")
    return {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": bundle}


async def revoke(env: Env, restore: Object, cluster: str) -> None:
    """Delete the certificate's Secret if it belongs to this Restore."""
    namespace = restore["metadata"]["namespace"]
    name = secret_of(restore, cluster)
    existing = await env.kube.get("Secret", namespace, name)
    if existing is not None and is_owned_by(existing, restore["metadata"]["uid"]):
        await env.kube.delete("Secret", namespace, name, uid=existing["metadata"]["uid"])
