"""The registry of reconcilers, the worker loop, and the handling of failed reconciles.

A reconciler is `async fn(key, env) -> float | None`. It reads what it needs, moves the actual state towards the desired
state, and returns the maximum number of seconds until its next run. It must be idempotent and must never wait for a
long operation.

A reconciler may raise. `Unavailable` and conflicts are routine and are logged in one line, while unexpected errors are
logged with a traceback. Both are retried with exponential backoff.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable
from itertools import count

from matriarch.common.errors import Unavailable
from matriarch.controller.backup import context as backup_context
from matriarch.controller.env import Env
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import DEADLINE, Key, WorkQueue
from matriarch.controller.restore import application
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError, Conflict
from matriarch.kube.kinds import KINDS

Reconciler = Callable[[Key, Env], Awaitable[float | None]]

log = logging.getLogger(__name__)

RECONCILERS: dict[str, Reconciler] = {}


def reconciles(kind: str) -> Callable[[Reconciler], Reconciler]:
    """Register the reconciler of a kind. `controller/leader.py` imports every module that uses this."""

    def register(fn: Reconciler) -> Reconciler:
        if kind in RECONCILERS:
            raise ValueError(f"{kind} already has a reconciler")
        RECONCILERS[kind] = fn
        return fn

    return register


async def work(env: Env) -> None:
    """Reconcile queued keys forever, with at most `settings.workers` of them running at a time."""
    async with asyncio.TaskGroup() as runs:
        while True:
            await env.worker_slots.take(env.settings.workers)
            runs.create_task(_run(await env.queue.get(), env))


async def run_health_checks(env: Env) -> None:
    """Start each health check when it is due, forever. At most one runs for each cluster."""
    async with asyncio.TaskGroup() as runs:
        while True:
            runs.create_task(run_one(await env.health_checks.get(), env, env.health_checks))


async def _run(key: Key, env: Env) -> None:
    try:
        await run_one(key, env)
    finally:
        env.worker_slots.leave()


async def run_one(key: Key, env: Env, queue: WorkQueue | None = None) -> None:
    """Run the reconciler for a key that was taken from the queue, and schedule the next reconcile."""
    queue = queue or env.queue
    queue.discard_later(key)
    try:
        async with asyncio.timeout(DEADLINE):
            again = await RECONCILERS[key.kind](key, env)
    except Conflict as e:  # a concurrent write won: retry soon with fresh objects
        METRICS.reconciles[key.kind, "conflict"] += 1
        log.info("%s: %s; retrying in %.1f s", key, e, queue.retry(key))
    except (Unavailable, ApiError, TimeoutError) as e:
        METRICS.reconciles[key.kind, "unavailable"] += 1
        cause = str(e) or f"timed out after {DEADLINE:.0f} s"
        log.warning("%s: %s; retrying in %.1f s", key, cause, queue.retry(key))
    except Exception:  # this is the outermost handler that can still log the key
        METRICS.reconciles[key.kind, "error"] += 1
        log.exception("%s: unexpected error; retrying in %.1f s", key, queue.retry(key))
    else:
        METRICS.reconciles[key.kind, "ok"] += 1
        queue.forget(key)
        if again is not None:
            queue.add_after(key, again)
    finally:
        queue.done(key)


async def resync(env: Env) -> None:
    """Queue every resource periodically. This bounds the delay that a lost event can cause."""
    for cycle in count():
        for kind in (k for k in RECONCILERS if k in KINDS):  # the other keys are not Kubernetes kinds
            seen = METRICS.seen.copy()
            keep = _unfinished_backup_identity if kind == "Backup" else _place
            paced = cycle > 0 and kind == "DatabaseCluster"  # the first list is urgent: it gives the size of the fleet
            try:
                resources = await env.kube.list(kind, env.settings.watch_namespace or None, keep=keep, paced=paced)
            except (ApiError, Unavailable) as e:
                log.warning("resync of %s failed: %s", kind, e)
                continue
            for obj in resources:
                key = Key(kind, obj["metadata"]["namespace"], obj["metadata"]["name"])
                if kind == "DatabaseCluster" and env.settled.setdefault(key, None) is not None:
                    continue  # a settled cluster has scheduled its next full reconcile
                env.queue.add_after(key, random.uniform(0, env.settings.resync))  # noqa: S311 - jitter, not a secret
            if kind == "DatabaseCluster":
                METRICS.forget_missing(seen, {(o["metadata"]["namespace"], o["metadata"]["name"]) for o in resources})
        try:  # restart the workloads of Restores that were deleted while no controller was watching
            await application.restart_workloads(env, env.settings.watch_namespace or None)
        except (ApiError, Unavailable) as e:
            log.warning("cannot restart the applications that a Restore stopped: %s", e)
        await asyncio.sleep(env.settings.resync)


def _place(obj: Object) -> Object:
    return {"metadata": {k: obj["metadata"][k] for k in ("namespace", "name")}}


def _unfinished_backup_identity(backup: Object) -> Object | None:
    """Return the Backup's identity for the resync, or None if it has finished and is not being deleted.

    A finished Backup never changes, and each queued Backup triggers a reconcile of all Backups of its cluster.
    """
    if backup_context.is_finished(backup) and not backup["metadata"].get("deletionTimestamp"):
        return None
    return _place(backup)
