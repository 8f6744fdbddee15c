"""Keep the zone of each node, for the InstancesSpread condition. The permission to list Nodes is optional."""

from __future__ import annotations

import asyncio
import logging

from matriarch.common.errors import Unavailable
from matriarch.controller.env import Env
from matriarch.decide.cluster.placement import ZONE_LABEL
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError, Forbidden

log = logging.getLogger(__name__)


async def follow_zones(env: Env) -> None:
    """Poll forever. A watch would deliver every status update of every node."""
    while True:
        await refresh_zones(env)
        await asyncio.sleep(env.settings.resync)


async def refresh_zones(env: Env) -> None:
    try:
        nodes = await env.kube.list("Node", None, {ZONE_LABEL: ""}, keep=_name_and_zone, paced=True)
    except Forbidden:
        nodes = []
    except (ApiError, Unavailable) as e:
        log.warning("cannot read the zones of the nodes: %s", e)
        return
    env.zones.clear()
    if len({node["zone"] for node in nodes}) > 1:
        env.zones.update({node["name"]: node["zone"] for node in nodes})


def _name_and_zone(node: Object) -> Object:
    return {"name": node["metadata"]["name"], "zone": node["metadata"]["labels"][ZONE_LABEL]}
