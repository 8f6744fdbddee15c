"""Prepare the Jobs of a Restore that takes a SQLite database to a point in time."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from matriarch.api.restore import Restore
from matriarch.controller.env import Env
from matriarch.controller.restore.source import RestoreSourceState
from matriarch.controller.sqlite.gather import gather
from matriarch.decide.sqlite.shipping import wait_for_shipping
from matriarch.decide.verdict import Verdict
from matriarch.jobs.shipping_spec import ShippedTarget


async def ask_source(env: Env, restore: Restore, source: RestoreSourceState) -> tuple[str | None, Verdict | None]:
    """Return how far the source cluster has shipped, and a verdict while the Restore must wait.

    The store alone cannot show that nothing was written between its last file and the target.
    """
    time = _time(restore)
    cluster = await env.kube.get("DatabaseCluster", restore.metadata.namespace, source.ships) if source.ships else None
    shipping = (await gather(cluster, env)).shipping if cluster is not None else None
    if shipping is None:
        return None, None
    created = datetime.fromisoformat(restore.metadata.creation_timestamp or "")
    verdict = wait_for_shipping(shipping.facts, datetime.fromisoformat(time) if time else created, created, env.now())
    return shipping.facts.state.shipped_until, verdict


def target(restore: Restore, source: RestoreSourceState) -> ShippedTarget:
    return ShippedTarget(time=_time(restore), shipped_until=source.shipped_until, method=source.shipping_method)


def verified_target(restore: Restore, source: RestoreSourceState) -> ShippedTarget:
    """Return the target for the restore step. The verify step has shown that the store covers it."""
    checked = restore.status.checked
    verified = checked.shipped_state if checked is not None else None
    return replace(target(restore, source), shipped_until=_time(restore), verified=verified)


def _time(restore: Restore) -> str | None:
    return restore.spec.recovery_target.time if restore.spec.recovery_target is not None else None
