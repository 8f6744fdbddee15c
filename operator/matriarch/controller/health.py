"""The controller's liveness, readiness and metrics endpoints, served over plain HTTP.

A controller that runs but receives no events must be restarted. `/healthz` therefore fails when the event loop lags,
when a reconcile is far past its deadline, or when a renewal of the controller's own Lease has not appeared on its watch
for a minute. Behind a load balancer, a watch can die without any error.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from aiohttp import web

from matriarch.controller.metrics.registry import FORMAT, METRICS
from matriarch.controller.queue import DEADLINE, WorkQueue

WATCH_STALL_TIMEOUT = 60.0  # seconds
MAX_LOOP_LAG = 10.0  # seconds that the event loop may lag


@dataclass(slots=True)
class Health:
    """The state behind `/healthz` and `/readyz`.

    `echo` returns the seconds since the controller's own Lease last appeared on the watch. `lease_error` returns the
    reason why this process could not become the leader.
    """

    queue: WorkQueue
    active: bool = False
    active_since: float = 0.0  # Unix time
    echo: Callable[[], float] | None = None
    lease_error: Callable[[], str] | None = None
    _beat: float = field(default_factory=time.monotonic)
    _runner: web.AppRunner | None = None
    _pulse: asyncio.Task[None] | None = None

    def problems(self) -> list[str]:
        """Return the reasons to restart this process, or an empty list if it is healthy."""
        problems = []
        lag = time.monotonic() - self._beat
        if lag > MAX_LOOP_LAG:
            problems.append(f"the event loop is {lag:.0f} s late")
        run = self.queue.oldest_run()
        if run > DEADLINE + 60:
            problems.append(f"a reconcile has been running for {run:.0f} s")
        if self.active and self.echo is not None and (silence := self.echo()) > WATCH_STALL_TIMEOUT:
            problems.append(f"the controller's own Lease was not seen on the watch for {silence:.0f} s")
        return problems

    async def serve(self, port: int) -> None:
        """Start the HTTP server, which runs until `close` is called."""
        app = web.Application()
        app.router.add_get("/healthz", self._healthz)
        app.router.add_get("/readyz", self._readyz)
        app.router.add_get("/metrics", self._metrics)
        self._runner = web.AppRunner(app, access_log=None)
        await self._runner.setup()
        await web.TCPSite(self._runner, None, port).start()
        self._pulse = asyncio.create_task(self._beat_forever(), name="loop-lag")

    async def close(self) -> None:
        """Stop the HTTP server."""
        if self._pulse is not None:
            self._pulse.cancel()
        if self._runner is not None:
            await self._runner.cleanup()

    async def _beat_forever(self) -> None:
        while True:
            self._beat = time.monotonic()
            await asyncio.sleep(1.0)

    async def _healthz(self, _: web.Request) -> web.Response:
        problems = self.problems()
        return web.Response(status=503 if problems else 200, text="; ".join(problems) or "ok")

    async def _readyz(self, _: web.Request) -> web.Response:
        """Report readiness. A standby controller is also ready, provided that it could become the leader."""
        if self.active:
            return web.Response(text="active")
        problem = self.lease_error() if self.lease_error is not None else ""
        return web.Response(status=503 if problem else 200, text=problem or "standing by")

    async def _metrics(self, _: web.Request) -> web.Response:
        gauges = {
            "matriarch_controller_active": float(self.active),
            "matriarch_controller_queue_length": float(self.queue.waiting),
            "matriarch_controller_oldest_reconcile_seconds": self.queue.oldest_run(),
        }
        if self.active:
            gauges["matriarch_controller_active_since_timestamp_seconds"] = self.active_since
        return web.Response(body=METRICS.text(gauges, self.queue.failing()).encode(), headers={"Content-Type": FORMAT})
