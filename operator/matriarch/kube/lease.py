"""Leader election among controller replicas, using a `coordination.k8s.io` Lease.

This Lease guards only work that is safe to run twice, because failover depends on the agents' own Leases. Still, only
one controller should act at a time:

- A standby measures on its own clock how long the Lease has been unchanged. Clocks are never compared. It waits
  for the duration that the leader wrote into the Lease, so releases with different durations can run side by side.
- The leader counts from just before it sent its last successful renewal. A separate thread exits the process after two
  thirds of the Lease duration, even if the event loop is blocked. Two consecutive renewals must fit into that time, so
  each may take a third.
- On a clean exit the leader releases the Lease, and a standby sees that through its watch and takes over at once.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime

from matriarch.common.errors import Unavailable
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import ApiError, Conflict

log = logging.getLogger(__name__)

EXIT_CODE = 75  # EX_TEMPFAIL: the process should be restarted
LOCK = "matriarch-controller"
WATCHES_LABEL = "matriarch.dev/watches"  # on that Lease: the controller's only namespace, or empty for all
DURATION = 45.0  # seconds; a failover does not depend on the controller, so this favours a slow API server
_RENEWALS_PER_DURATION = 15
_RELEASE_TIMEOUT = 20.0  # seconds for up to three requests, within the Pod's grace period


class Leadership:
    """One candidate for a Lease. `duration` is how long a dead leader blocks the others, in seconds."""

    def __init__(
        self,
        kube: Kube,
        namespace: str,
        name: str,
        identity: str,
        *,
        duration: float = DURATION,
        labels: dict[str, str] | None = None,
        give_up: Callable[[], None] = lambda: os._exit(EXIT_CODE),
    ) -> None:
        self._kube = kube
        self._namespace = namespace
        self._name = name
        self.identity = identity
        self._duration = duration
        self._timeout = duration / 3
        self._labels = dict(labels or {})
        self._give_up = give_up
        self._lease: Object | None = None
        self._renewed = float("-inf")  # monotonic time just before the last successful renewal was sent
        self._may_hold = False  # a request to take the Lease was sent, even if its response never arrived
        self.renew_time = ""  # spec.renewTime of the last successful renewal
        self.last_error = ""
        """While waiting for leadership: why the last attempt to read or acquire the Lease failed."""

    @asynccontextmanager
    async def held(self) -> AsyncIterator[None]:
        """Wait to become the leader, keep the Lease renewed inside the block, and release it afterwards.

        If renewals fail for two thirds of `duration`, `give_up` exits the process, because another replica may soon
        take over.
        """
        try:
            await self._acquire()
        except asyncio.CancelledError:
            if self._may_hold:
                await self._release()
            raise
        log.info("active: %s holds the Lease %s/%s", self.identity, self._namespace, self._name)
        stopped = threading.Event()
        guard = threading.Thread(target=self._guard, args=(stopped,), name="lease-guard", daemon=True)
        guard.start()
        renewal = asyncio.create_task(self._renew_forever(), name="lease-renewal")
        try:
            yield
        finally:
            renewal.cancel()
            with suppress(asyncio.CancelledError):
                await renewal
            stopped.set()
            await self._release()

    async def _acquire(self) -> None:
        """Wait for the Lease and acquire it. A watch detects a release at once, and polling detects a dead leader."""
        # The Lease's resource version, and the local time at which it was first seen.
        seen: tuple[str, float] | None = None
        wake = asyncio.Event()
        watcher = asyncio.create_task(self._wake_on_change(wake), name="lease-watch")
        try:
            while True:
                wake.clear()
                try:
                    lease = await self._kube.get("Lease", self._namespace, self._name, timeout=self._timeout)
                    now = time.monotonic()
                    if lease is None:
                        if await self._take(None):
                            return
                        continue
                    spec = lease.get("spec") or {}
                    version = lease["metadata"]["resourceVersion"]
                    if seen is None or seen[0] != version:
                        seen = (version, now)
                    duration = float(spec.get("leaseDurationSeconds") or self._duration)
                    is_expired = now - seen[1] > duration
                    holder = spec.get("holderIdentity")
                    # If the holder is this identity, it was an earlier run of this container, which has exited.
                    if (not holder or holder == self.identity or is_expired) and await self._take(lease):
                        return
                except (ApiError, Unavailable) as e:
                    self.last_error = f"cannot read or take the Lease {self._namespace}/{self._name}: {e}"
                    log.warning("%s", self.last_error)
                else:
                    self.last_error = ""
                with suppress(TimeoutError):
                    await asyncio.wait_for(wake.wait(), random.uniform(0.7, 1.0))  # noqa: S311 - jitter, not security
                await asyncio.sleep(0.05)  # avoid a busy loop if the Lease changes constantly
        finally:
            watcher.cancel()
            await asyncio.gather(watcher, return_exceptions=True)  # wait until the watch's connection is closed

    async def _wake_on_change(self, wake: asyncio.Event) -> None:
        async for _ in self._kube.watch("Lease", self._namespace, name=self._name):
            wake.set()

    async def _take(self, lease: Object | None) -> bool:
        started = time.monotonic()
        now = _timestamp()
        spec = {
            "holderIdentity": self.identity,
            "leaseDurationSeconds": round(self._duration),
            "acquireTime": now,
            "renewTime": now,
            "leaseTransitions": int(((lease or {}).get("spec") or {}).get("leaseTransitions") or 0) + 1,
        }
        self._may_hold = True
        try:
            if lease is None:
                metadata = {"name": self._name, "namespace": self._namespace, "labels": self._labels}
                manifest = {"kind": "Lease", "metadata": metadata, "spec": spec}
                self._lease = await self._kube.create(manifest, timeout=self._timeout)
            else:
                labels = {**(lease["metadata"].get("labels") or {}), **self._labels}
                changed = {**lease, "metadata": {**lease["metadata"], "labels": labels}, "spec": spec}
                self._lease = await self._kube.replace(changed, timeout=self._timeout)
        except Conflict:
            return False
        self._renewed = started
        self.renew_time = now
        return True

    async def _renew_forever(self) -> None:
        started = self._renewed
        while True:
            await asyncio.sleep(started + self._duration / _RENEWALS_PER_DURATION - time.monotonic())
            started = time.monotonic()
            lease = self._lease
            assert lease is not None
            try:
                now = _timestamp()
                renewed = {**lease, "spec": {**lease["spec"], "renewTime": now}}
                self._lease = await self._kube.replace(renewed, timeout=self._timeout)
                self._renewed = started
                self.renew_time = now
            except Conflict:
                with suppress(ApiError, Unavailable):
                    await self._after_conflict()
            except (ApiError, Unavailable) as e:
                log.warning("the Lease %s/%s was not renewed: %s", self._namespace, self._name, e)

    async def _after_conflict(self) -> None:
        """Handle a conflict on renewal, and exit if this process no longer holds the Lease.

        Harmless causes are an earlier renewal whose response was lost, and another client's change to the labels.
        """
        lease = await self._kube.get("Lease", self._namespace, self._name, timeout=self._timeout)
        if lease is not None and (lease.get("spec") or {}).get("holderIdentity") == self.identity:
            self._lease = lease
            return
        log.error("another replica holds the Lease %s/%s: exiting immediately", self._namespace, self._name)
        self._give_up()

    def _guard(self, stopped: threading.Event) -> None:
        while not stopped.wait(0.1):
            if time.monotonic() - self._renewed > self._duration * 2 / 3:
                log.critical("the Lease %s/%s could not be renewed: exiting immediately", self._namespace, self._name)
                self._give_up()
                return

    async def _release(self) -> None:
        try:
            async with asyncio.timeout(_RELEASE_TIMEOUT):
                lease = self._lease
                while True:
                    try:
                        await self._clear_holder(lease or await self._kube.get("Lease", self._namespace, self._name))
                    except Conflict:  # The API server may have applied the renewal that the exit cancelled.
                        lease = None
                    else:
                        return
        except (ApiError, Unavailable, TimeoutError) as e:
            log.warning(
                "cannot release the Lease %s/%s, so it will expire instead: %s",
                self._namespace,
                self._name,
                str(e) or "timed out",
            )

    async def _clear_holder(self, lease: Object | None) -> None:
        """Release the Lease if this process holds it. Raises Conflict if it has changed since `lease` was read."""
        if lease is not None and (lease.get("spec") or {}).get("holderIdentity") == self.identity:
            released = {**lease, "spec": {**lease["spec"], "holderIdentity": "", "renewTime": _timestamp()}}
            await self._kube.replace(released)


def _timestamp() -> str:
    return f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}Z"
