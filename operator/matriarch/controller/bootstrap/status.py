"""Write `status.bootstrap` and its conditions, which have their own field manager."""

from __future__ import annotations

from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.controller.backup.status import rfc3339
from matriarch.controller.bootstrap.state import BootstrapPhase
from matriarch.controller.env import Env
from matriarch.decide.conditions import Condition, conditions
from matriarch.decide.restore import later_writes
from matriarch.kube.client import Object

MANAGER = "matriarch-bootstrap"


async def write_status(env: Env, cluster: Object, status: BootstrapStatus, *wanted: Condition) -> None:
    metadata, before = cluster["metadata"], cluster.get("status") or {}
    change: Object = {"bootstrap": status.model_dump(by_alias=True, exclude_none=True)}
    if wanted := (*wanted, *_loss_conditions(cluster, status)):
        previous = before.get("conditions") or ()
        change["conditions"] = conditions(previous, wanted, metadata["generation"], rfc3339(env.now()))
    target = {key: metadata[key] for key in ("name", "namespace", "uid")}
    await env.kube.apply_status({"kind": "DatabaseCluster", "metadata": target, "status": change}, manager=MANAGER)


async def refresh_conditions(env: Env, cluster: Object, status: BootstrapStatus) -> None:
    """Keep `WritesNotRestored` at the current generation, and remove it once it is acknowledged."""
    found = (c for c in cluster["status"].get("conditions") or () if c["type"] == later_writes.CONDITION)
    if (shown := next(found, None)) is None:
        return
    if not _loss_conditions(cluster, status) or shown["observedGeneration"] != cluster["metadata"]["generation"]:
        await write_status(env, cluster, status)


def _loss_conditions(cluster: Object, status: BootstrapStatus) -> list[Condition]:
    has_data = status.phase in (BootstrapPhase.BACKING_UP, BootstrapPhase.RESTORED)
    if not has_data or not status.not_restored or later_writes.is_acknowledged(cluster, status.restore):
        return []
    return [later_writes.condition(f"{status.message} {later_writes.how_to_acknowledge(status.restore)}")]
