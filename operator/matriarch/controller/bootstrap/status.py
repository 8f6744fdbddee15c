"""Write `status.bootstrap` and its conditions, which have their own field manager."""

from __future__ import annotations

from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.controller.bootstrap.state import BootstrapPhase
from matriarch.controller.env import Env
from matriarch.controller.writes import apply_status
from matriarch.decide.conditions import Condition, next_conditions
from matriarch.decide.objects import condition_of, status_of
from matriarch.decide.restore import later_writes
from matriarch.kube.client import Object

MANAGER = "matriarch-bootstrap"


async def write_status(env: Env, cluster: Object, status: BootstrapStatus) -> None:
    change: Object = {"bootstrap": status.model_dump(by_alias=True, exclude_none=True)}
    if desired := _loss_conditions(cluster, status):
        change["conditions"] = next_conditions(cluster, desired, env.now())
    await apply_status(env, cluster, change, manager=MANAGER, if_same="uid")


async def forget_search(env: Env, cluster: Object) -> None:
    """Remove the status of a search whose result no longer matters."""
    if (status_of(cluster).get("bootstrap") or {}).get("phase") == BootstrapPhase.SEARCHING:
        await apply_status(env, cluster, {}, manager=MANAGER, if_same="uid")


async def refresh_conditions(env: Env, cluster: Object, status: BootstrapStatus) -> None:
    """Keep `WritesNotRestored` at the current generation, and remove it once it is acknowledged."""
    if not (shown := condition_of(cluster, later_writes.CONDITION)):
        return
    if not _loss_conditions(cluster, status) or shown["observedGeneration"] != cluster["metadata"]["generation"]:
        await write_status(env, cluster, status)


def _loss_conditions(cluster: Object, status: BootstrapStatus) -> list[Condition]:
    has_data = status.phase in (BootstrapPhase.BACKING_UP, BootstrapPhase.RESTORED)
    if not has_data or not status.not_restored or later_writes.is_acknowledged(cluster, status.restore):
        return []
    return [later_writes.condition(f"{status.message} {later_writes.how_to_acknowledge(status.restore)}")]
