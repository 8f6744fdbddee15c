"""The cluster's configuration as the API server has it: what a watch tells, and what a winner asks for.

A watch may be dead for a minute before anybody notices. A member that was silent while a Restore in place had clients
sent away, and is elected then, would let them in: what they write is replaced a moment later. So whoever is promoted
asks once, beside its promotion, and its door waits for the answer. That keeps nobody out for longer: an API server that
does not answer can't lead clients here either.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import Any

from matriarch.agent.config import ClusterConfig
from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError

log = logging.getLogger(__name__)

AGAIN = 0.1  # s


def take(instance: Instance, manifest: Mapping[str, Any]) -> None:
    """Go by the ConfigMap `manifest` from here on. What can't be read leaves the last good one in force."""
    try:
        config, doc = ClusterConfig.from_manifest(manifest)
    except ValueError as e:
        log.error("%s", e)
        return
    instance.config_version = str(manifest["metadata"].get("resourceVersion") or "")
    if not instance.config_fresh:
        instance.config_fresh = True
        instance.nudge()
    if config != instance.config:
        instance.config = config
        instance.files.keep_config(doc)
        instance.nudge()


async def ask(instance: Instance) -> None:
    """Until there is an answer, or another leads."""
    env = instance.env
    while instance.is_holder:
        before = instance.config_version
        try:
            found = await instance.kube.get("ConfigMap", env.namespace, f"{env.cluster}-config", timeout=1.0)
        except (MatriarchError, OSError) as e:
            log.info("the configuration is not known yet: %s", e)
            await asyncio.sleep(AGAIN)
            continue
        # What the watch told meanwhile may be newer than the answer.
        if found is not None and instance.config_version == before:
            take(instance, found)
        return
