"""Request and reconcile maintenance runs."""

from __future__ import annotations

from matriarch.controller.maintenance.reconcile import reconcile_maintenance
from matriarch.controller.queue import Key

KIND = "MaintenanceSchedule"


async def reconcile(world):
    """Reconcile until the controller has to wait, and return the schedule."""
    while await reconcile_maintenance(Key(KIND, world.namespace, "care"), world.env) == 0:
        pass
    return await world.kube.get(KIND, world.namespace, "care")


async def request_maintenance(world, words):
    await world.kube.patch(
        KIND, world.namespace, "care", {"metadata": {"annotations": {"matriarch.dev/maintain": words}}}
    )
    return await reconcile(world)
