"""Keep a copy of the cluster's passwords in its CA Secret, which only the controller reads.

A deleted credentials Secret can then be recreated with the same password. A new password would lock out every client,
and the problem would go unnoticed until the next connection attempt.

The copy also shows when the user has changed a password, which then is valid after a promotion.
"""

from __future__ import annotations

import base64
from collections.abc import Collection
from contextlib import suppress

from matriarch.common import pki
from matriarch.controller.cluster.objects.desired import (
    SAVED_USERNAME,
    application_login,
    credential_secrets,
    password_of,
)
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.objects import secret_data
from matriarch.decide.role.promotion import PROMOTION_KEY, last_promotion
from matriarch.kube.errors import ApiError
from matriarch.resources import names

ENTRIES = ("app.password", "superuser.password", SAVED_USERNAME)


def saved_password(view: ClusterView, secret: str) -> str:
    """Return the last password seen in this Secret, or an empty string if none is known."""
    return pki.text(view.authority, _entries(view)[secret])


def pending_changes(view: ClusterView, taken: Collection[Ref]) -> dict[str, str | None]:
    """Return the pending changes to the saved passwords, by entry name. None removes an entry.

    A saved password stays if its Secret is deleted or loses its password. It is removed if the spec no longer needs the
    Secret, or if a foreign Secret has replaced it, because the Pods use that Secret's password by now.
    """
    if view.authority is None:
        return {}
    desired = credential_secrets(view.blueprint)
    changes: dict[str, str | None] = {}
    for secret, entry in _entries(view).items():
        over = secret not in desired or Ref("Secret", secret) in taken
        password = "" if over else password_of(view.existing.get(Ref("Secret", secret)))
        if password != saved_password(view, secret) and (password or over):
            changes[entry] = base64.b64encode(password.encode()).decode() if password else None
    login = application_login(view)
    if login != (pki.text(view.authority, SAVED_USERNAME) or view.blueprint.defaults.owner):
        changes[SAVED_USERNAME] = base64.b64encode(login.encode()).decode()
    return changes


def pending_record(view: ClusterView) -> str:
    """Return the record of the promotion that the application's Secret lacks, or an empty string."""
    promotion = last_promotion(view.lease.state.site) if view.lease is not None else None
    secret = view.existing.get(Ref("Secret", view.blueprint.app_secret))
    present = pki.text(secret, PROMOTION_KEY)
    if view.lease is None or promotion is None or not password_of(secret) or present == promotion.id:
        return ""
    saved = saved_password(view, view.blueprint.app_secret)
    if saved and saved != password_of(secret):
        return promotion.id
    holder = view.lease.state.holder
    reported = view.answers.get(holder.instance, {}).get("password_record") if holder is not None else None
    return str(reported) if reported and reported != present else ""


async def record_promotion(view: ClusterView, env: Env) -> None:
    """Write the pending record. This comes before `save_passwords`, which removes the sign of a changed password."""
    if record := pending_record(view):
        ref = Ref("Secret", view.blueprint.app_secret)
        version = view.existing[ref]["metadata"]["resourceVersion"]
        merge = {"metadata": {"resourceVersion": version}, "data": secret_data({PROMOTION_KEY: record})}
        view.existing[ref] = await env.kube.patch(ref.kind, view.blueprint.namespace, ref.name, merge)


async def refresh_mounts(view: ClusterView, env: Env) -> None:
    """Annotate the Pods, so that the kubelet mounts a changed password now instead of within two minutes."""
    merge = {"metadata": {"annotations": {"matriarch.dev/password-copied": view.now.isoformat()}}}
    for instance in view.facts.instances:
        if instance.pod is not None and instance.pod.running:
            with suppress(ApiError):  # the password then only takes longer
                await env.kube.patch("Pod", view.blueprint.namespace, instance.name, merge)


async def save_passwords(view: ClusterView, env: Env) -> None:
    """Write the pending password changes to the CA Secret."""
    if view.authority is None:
        return
    ref = Ref("Secret", names.authority(view.blueprint.name))
    merge = {"metadata": {"uid": view.authority["metadata"]["uid"]}, "data": pending_changes(view, view.facts.taken)}
    view.existing[ref] = await env.kube.patch(ref.kind, view.blueprint.namespace, ref.name, merge)


def _entries(view: ClusterView) -> dict[str, str]:
    return {view.blueprint.app_secret: ENTRIES[0], view.blueprint.superuser_secret: ENTRIES[1]}
