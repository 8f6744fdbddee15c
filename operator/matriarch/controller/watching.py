"""Run Kopf's watches, and restart them when one of the operator's CRDs is removed or installed.

Kopf discovers the available kinds only at startup, because learning of changes would need permission to watch all CRDs
of the Kubernetes cluster. A kind that is missing at startup is never watched, and a kind that is removed later makes
Kopf exit.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from contextlib import suppress
from dataclasses import fields

import kopf

from matriarch.common.backoff import backoffs
from matriarch.common.errors import Unavailable
from matriarch.common.x509 import relax_x509_checks
from matriarch.controller import kopf_log
from matriarch.controller.env import Env
from matriarch.controller.event_handlers import EventHandlers
from matriarch.controller.settings import Settings
from matriarch.kube.errors import ApiError
from matriarch.kube.kinds import GROUP, KINDS, VERSION

# Seconds between polls for a missing CRD, and the time allowed for all API servers to learn of a new one.
_POLL_INTERVAL = 3.0

log = logging.getLogger(__name__)


async def watch(feed: EventHandlers, env: Env) -> None:
    """Run Kopf until this task is cancelled. Raises the error that ended Kopf, unless a CRD was removed."""
    kopf_log.install_filter()
    while True:
        missing = await _missing_at_first(feed, env)
        if missing:
            log.warning("these kinds are not watched until their CRDs are installed: %s", ", ".join(sorted(missing)))
        loop = asyncio.new_event_loop()
        stop = asyncio.Event()
        watching = asyncio.create_task(asyncio.to_thread(_run, feed, env.settings, loop, stop), name="kopf")
        try:
            while missing and not watching.done() and await _are_still_missing(missing, feed, env):
                await asyncio.wait({watching}, timeout=_POLL_INTERVAL)
            if not missing or watching.done():
                await asyncio.shield(watching)
                raise RuntimeError("Kopf ended unexpectedly")
        except Exception as e:
            if getattr(e, "status", None) != 404:  # Kopf's exception classes are not public
                raise
            log.warning("a CRD was removed: watching the remaining kinds")
        finally:
            with suppress(RuntimeError):  # the loop is closed if Kopf has already exited
                loop.call_soon_threadsafe(stop.set)
            await asyncio.wait({watching})
        await asyncio.sleep(_POLL_INTERVAL)


async def _missing_at_first(feed: EventHandlers, env: Env) -> frozenset[str]:
    """Return the kinds whose CRDs are missing at startup, retrying until the API server responds.

    A kind that is missing unnoticed would never be watched. If the API server stays unavailable, the process restarts,
    because its Lease expires or does not appear on the watch (`health.py`).
    """
    pauses = backoffs(0.1, _POLL_INTERVAL)
    while True:
        pause = next(pauses)
        try:
            return await _missing(feed, env)
        except (ApiError, Unavailable) as e:
            log.warning("cannot discover the installed CRDs: %s; retrying in %.1f s", e, pause)
        await asyncio.sleep(pause)


async def _are_still_missing(missing: frozenset[str], feed: EventHandlers, env: Env) -> bool:
    """Return whether all of `missing` are still missing. Assume so while the API server is unavailable."""
    try:
        return await _missing(feed, env) >= missing
    except (ApiError, Unavailable):
        return True


async def _missing(feed: EventHandlers, env: Env) -> frozenset[str]:
    """Return the operator's kinds that the API server does not serve. Raises the errors of `Kube.served`."""
    served = await env.kube.served(GROUP, VERSION)
    return frozenset(kind for kind in feed.roots if KINDS[kind].plural not in served)


def _run(feed: EventHandlers, settings: Settings, loop: asyncio.AbstractEventLoop, stop: asyncio.Event) -> None:
    """Run Kopf on this thread, in its own event loop.

    Kopf needs this isolation because it claims the process's signals and cancels every task in its loop.
    """
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(_operate(feed, settings, stop))


async def _operate(feed: EventHandlers, settings: Settings, stop: asyncio.Event) -> None:
    """Run Kopf until `stop` is set, or raise the error that ended it.

    `stop` must be an asyncio event. Kopf would wait for a threading event in a thread that outlives a failure, and
    would then kill the process.
    """
    registry = kopf.OperatorRegistry()
    kopf_settings = _kopf_settings()
    kopf.on.login(registry=registry)(_login)
    feed.register(registry, kopf_settings)
    namespace = settings.watch_namespace
    parts = await kopf.spawn_tasks(
        registry=registry,
        settings=kopf_settings,
        standalone=True,
        identity=settings.pod_name,  # type: ignore[arg-type]  # Kopf's NewType for this is private.
        # Without an identity Kopf looks up the user name, which a container's UID may not have.
        clusterwide=not namespace,
        namespaces=[namespace] if namespace else (),
        stop_flag=stop,
    )
    await asyncio.wait(parts, return_when=asyncio.FIRST_COMPLETED)
    if not stop.is_set():
        # One watch failed. Stop the others first: Kopf would cancel them together with the tasks that they need in
        # order to finish, and could hang.
        others = [t for t in asyncio.all_tasks() if t.get_name().startswith("watcher for ")]
        for watcher in others:
            watcher.cancel()
        if others:
            await asyncio.wait(others, timeout=10)
        stop.set()
    try:
        await kopf.run_tasks(parts)
    finally:
        await asyncio.sleep(0.25)  # gives aiohttp time to close its connections


def _kopf_settings() -> kopf.OperatorSettings:
    settings = kopf.OperatorSettings()
    settings.peering.standalone = True  # the controller has its own leader election
    settings.scanning.disabled = True  # avoids the need for permission to watch all namespaces and CRDs
    settings.posting.enabled = False  # events are recorded by kube/events.py
    settings.watching.server_timeout = 290
    settings.watching.client_timeout = 300
    settings.watching.connect_timeout = 10
    settings.watching.inactivity_timeout = 90.0  # bookmarks arrive every 60 s, with up to 25% jitter
    # An idle worker holds its last object, so the initial list would pile up in memory.
    settings.queueing.idle_timeout = 0.1
    settings.networking.request_timeout = 30
    settings.process.ultimate_exiting_timeout = 25  # below the Deployment's grace period
    # Never set; overridden so that Kopf's default never appears.
    settings.persistence.finalizer = "matriarch.dev/operator"
    settings.persistence.diffbase_storage = _NoDiffs()
    return settings


class _NoDiffs(kopf.DiffBaseStorage):
    """Event handlers get no diffs, but by default Kopf copies every object that it receives in order to compute one."""

    def build(self, **_: object) -> kopf.BodyEssence:
        return {}

    def fetch(self, **_: object) -> None:
        return None

    def store(self, **_: object) -> None:
        return None


class _Login(kopf.ConnectionInfo):
    def as_ssl_context(self) -> ssl.SSLContext:
        return relax_x509_checks(super().as_ssl_context())


async def _login(settings: kopf.OperatorSettings, **_: object) -> kopf.ConnectionInfo | None:
    connection = kopf.login_with_service_account(settings=settings) or kopf.login_with_kubeconfig(settings=settings)
    return (
        _Login(**{f.name: getattr(connection, f.name) for f in fields(connection)}) if connection is not None else None
    )
