"""Take the cluster's configuration from the API server, by a watch or by a direct read during promotion.

A dead watch can go unnoticed for a minute. A member that missed an in-place Restore shutting clients out, and is then
elected, would accept writes that the Restore replaces a moment later. A member therefore reads the configuration once
in parallel with its promotion, and the connection gate waits for the response. This adds no downtime: while the API
server is unavailable, clients cannot be routed here either.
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

RETRY_INTERVAL = 0.1  # seconds between retries


def adopt_config(instance: Instance, manifest: Mapping[str, Any]) -> None:
    """Adopt the configuration in the ConfigMap `manifest`. If it is invalid, keep the last valid one."""
    try:
        config, doc = ClusterConfig.from_manifest(manifest)
    except ValueError as e:
        log.error("%s", e)
        return
    instance.config_read.version = str(manifest["metadata"].get("resourceVersion") or "")
    if not instance.config_read.fresh:
        instance.config_read.fresh = True
        instance.wake_loop()
    if config != instance.config:
        instance.config = config
        instance.server.handle.spec_version = config.version
        instance.files.keep_config(doc)
        instance.wake_loop()


async def fetch_config(instance: Instance) -> None:
    """Read the configuration, and retry until the API server responds or this instance loses the Lease."""
    env = instance.env
    while instance.is_holder:
        before = instance.config_read.version
        try:
            config_map = await instance.kube.get("ConfigMap", env.namespace, f"{env.cluster}-config", timeout=1.0)
        except (MatriarchError, OSError) as e:
            log.info("cannot read the cluster configuration, retrying: %s", e)
            await asyncio.sleep(RETRY_INTERVAL)
            continue
        # If the watch delivered a version in the meantime, that one may be newer than this response.
        if config_map is not None and instance.config_read.version == before:
            adopt_config(instance, config_map)
        return
