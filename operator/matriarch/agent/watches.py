"""Watch the API server for the Lease, the configuration and the addresses of peers."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from matriarch.agent import config_reader
from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.instance import Instance
from matriarch.agent.kube import SLOW_RESPONSE
from matriarch.agent.ticks import next_tick
from matriarch.common.errors import MatriarchError
from matriarch.decide.instance.lost_poolers import PoolerEndpoint
from matriarch.kube.client import Object

log = logging.getLogger(__name__)


async def watch_lease(instance: Instance) -> None:
    """Process every change of the Lease, until cancelled."""
    env = instance.env
    async for kind, obj in instance.kube.watch("Lease", env.namespace, name=env.cluster):
        if kind == "DELETED":
            log.error(
                "the Lease was deleted; until it is recreated, this instance relies on peer heartbeats and fencing"
            )
            continue
        try:
            instance.leases.observe(obj)
        except ValueError as e:
            log.error("%s", e)
            continue
        instance.wake_loop()


async def watch_config(instance: Instance) -> None:
    """Process every change of the configuration."""
    env = instance.env
    async for kind, obj in instance.kube.watch("ConfigMap", env.namespace, name=f"{env.cluster}-config"):
        if kind != "DELETED":
            config_reader.adopt_config(instance, obj)
            await instance.supervisor.extend_suspension(instance.timeouts.extra_silence)


async def watch_slices(instance: Instance) -> None:
    """Track the addresses of members and poolers, and the EndpointSlices of the Services."""
    env = instance.env
    deleted: set[str] = set()
    async for kind, obj in instance.kube.watch(
        "EndpointSlice", env.namespace, labels={"matriarch.dev/cluster": env.cluster}
    ):
        name = obj["metadata"]["name"]
        if kind == "DELETED":
            deleted.add(name)
        else:
            deleted.discard(name)
        # A member's deleted slice is recreated, and its address stays valid. Keep the address, or its stream would be
        # terminated as coming from an unknown host.
        members = instance.config.instances if instance.config is not None else ()
        for obsolete_slice in deleted.difference(members):
            deleted.remove(obsolete_slice)
            instance.addresses.pop(obsolete_slice, None)
            instance.poolers.pop(obsolete_slice, None)
        if kind == "DELETED":
            continue
        labels = obj["metadata"].get("labels") or {}
        if "matriarch.dev/pooler" in labels:
            instance.poolers[name] = _pooler_endpoints(labels["matriarch.dev/pooler"], obj)
            continue
        instance.routing.observe(obj)
        member = labels.get("matriarch.dev/instance")
        if member is None:
            continue
        addresses = [a for e in obj.get("endpoints") or [] for a in e.get("addresses") or []]
        if addresses and instance.addresses.get(member) != addresses[0]:
            instance.addresses[member] = addresses[0]
            await instance.sync_heartbeat()
            instance.wake_loop()


def _pooler_endpoints(service: str, endpoint_slice: Object) -> tuple[PoolerEndpoint, ...]:
    return tuple(
        PoolerEndpoint(
            service=service,
            pod=(endpoint.get("targetRef") or {}).get("name", ""),
            address=address,
            node=endpoint.get("nodeName", ""),
            ready=bool((endpoint.get("conditions") or {}).get("ready")),
        )
        for endpoint in endpoint_slice.get("endpoints") or ()
        for address in endpoint.get("addresses") or ()
    )


async def poll_lease(instance: Instance, *, every: float = 5.0, retry_after: float = 1.0) -> None:
    """Read the Lease periodically in case the watch stalls, and whenever a peer reports a higher epoch.

    `retry_after` is the delay in seconds after a failed read. It is short because a primary that crashes while the API
    server counts as unavailable recovers in place, however long that takes. An election is attempted only if its result
    can be written to the Lease.
    """
    checked_epoch = 0
    while True:
        delay = retry_after if "api" in instance.report.warnings else every
        due = boottime() + int(delay * SECOND)
        is_read_due = partial(_reads_now, instance, checked_epoch, due)
        while (remaining := due - boottime()) > 0:
            await instance.heartbeat.next_view(remaining / SECOND, when=is_read_due)
            if _is_behind(instance, checked_epoch):
                await next_tick(2)  # the watch usually delivers it first, and a read now would slow clients down
                if _is_behind(instance, checked_epoch):
                    break
        checked_epoch = max((p.epoch for p in instance.view.peers), default=0)
        try:
            # After a failure, wait long enough to find out whether the API server is only slow.
            await instance.leases.read(wait=SLOW_RESPONSE if "api" in instance.report.warnings else 2.0)
            instance.report.warnings.pop("api", None)
        except LeaseChanged as e:
            instance.report.warnings["api"] = str(e)
        except MatriarchError as e:
            instance.report.warnings["api"] = (
                f"the API server is not responding ({e}); failover is not possible until it does"
            )


def _reads_now(instance: Instance, checked_epoch: int, due: int) -> bool:
    """Return whether a read is due. The boot-time clock is checked too, because timers stop during a suspend."""
    return boottime() >= due or _is_behind(instance, checked_epoch)


def _is_behind(instance: Instance, checked_epoch: int) -> bool:
    lease_epoch = instance.lease.epoch if instance.lease else 0
    return any(p.epoch > max(lease_epoch, checked_epoch) for p in instance.view.peers)


async def keep_running(name: str, work: Callable[[], asyncio.Future[None]], *, longest: float = 5.0) -> None:
    """Restart `work` whenever it ends. The pause doubles, up to `longest` seconds, while it keeps ending early."""
    pause = 0.1
    while True:
        begun = boottime()
        try:
            await work()
        except asyncio.CancelledError:
            raise
        except Exception:
            log.exception("background task failed, restarting it: %s", name)
        if boottime() - begun > 60 * SECOND:
            pause = 0.1
        await asyncio.sleep(pause)
        pause = min(pause * 2, longest)
