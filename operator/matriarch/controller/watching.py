"""Runs Kopf, which lists and watches; anew when a definition of ours went or came.

Kopf looks only once which kinds there are: to be told of others it would need the right to watch all definitions of the
Kubernetes cluster. A kind that is not there then is never watched, and one that goes later ends all of Kopf.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from contextlib import suppress
from dataclasses import fields

import kopf

from matriarch.common.errors import Unavailable
from matriarch.controller.env import Env
from matriarch.controller.event_handlers import EventHandlers
from matriarch.controller.settings import Settings
from matriarch.kube.config import lenient
from matriarch.kube.errors import ApiError
from matriarch.kube.kinds import GROUP, KINDS, VERSION

_LOOK_AGAIN = 3.0  # seconds between looks for a definition that is missing, and for all API servers to know a new one

log = logging.getLogger(__name__)


async def watch(feed: EventHandlers, env: Env) -> None:
    """Watch until this task is cancelled. Raises what ended Kopf, unless a definition went."""
    while True:
        missing = await _missing_at_first(feed, env)
        if missing:
            log.warning("not watched until their definitions are installed: %s", ", ".join(sorted(missing)))
        loop, stop = asyncio.new_event_loop(), asyncio.Event()
        watching = asyncio.create_task(asyncio.to_thread(_run, feed, env.settings, loop, stop), name="kopf")
        try:
            while missing and not watching.done() and await _still(missing, feed, env):
                await asyncio.wait({watching}, timeout=_LOOK_AGAIN)
            if not missing or watching.done():
                await asyncio.shield(watching)
                raise RuntimeError("Kopf ended by itself")
        except Exception as e:
            if getattr(e, "status", None) != 404:  # Kopf's own errors are not public
                raise
            log.warning("a definition is gone: watching what is left")
        finally:
            with suppress(RuntimeError):  # it is closed: Kopf has ended
                loop.call_soon_threadsafe(stop.set)
            await asyncio.wait({watching})
        await asyncio.sleep(_LOOK_AGAIN)


async def _missing_at_first(feed: EventHandlers, env: Env) -> frozenset[str]:
    """Asks until there is an answer: a kind that is missing without our knowledge would never be watched.

    Without one for long the process starts again: its Lease runs out, or is not seen on the watch (`health.py`).
    """
    pause = 0.1
    while True:
        try:
            return await _missing(feed, env)
        except (ApiError, Unavailable) as e:
            log.warning("which definitions there are is not known: %s; asking again in %.1f s", e, pause)
        await asyncio.sleep(pause)
        pause = min(pause * 2, _LOOK_AGAIN)


async def _still(missing: frozenset[str], feed: EventHandlers, env: Env) -> bool:
    """Whether none of them came; so it is taken to be while the API server does not answer."""
    try:
        return await _missing(feed, env) >= missing
    except (ApiError, Unavailable):
        return True


async def _missing(feed: EventHandlers, env: Env) -> frozenset[str]:
    """Kinds of ours that the API server does not serve. Raises what `Kube.served` raises."""
    served = await env.kube.served(GROUP, VERSION)
    return frozenset(kind for kind in feed.roots if KINDS[kind].plural not in served)


def _run(feed: EventHandlers, settings: Settings, loop: asyncio.AbstractEventLoop, stop: asyncio.Event) -> None:
    """Kopf on a thread and a loop of its own: it wants the process's signals and reaps every task of its loop."""
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(_operate(feed, settings, stop))


async def _operate(feed: EventHandlers, settings: Settings, stop: asyncio.Event) -> None:
    """Returns after `stop`; raises what ended Kopf. With an event of threads Kopf would wait for it in a thread that
    outlives a failure, and kill the process."""
    registry, kopf_settings = kopf.OperatorRegistry(), _kopf_settings()
    kopf.on.login(registry=registry)(_login)
    feed.register(registry, kopf_settings)
    namespace = settings.watch_namespace
    parts = await kopf.spawn_tasks(
        registry=registry,
        settings=kopf_settings,
        standalone=True,
        identity=settings.pod_name,  # type: ignore[arg-type]  # a NewType that Kopf keeps to itself; without it
        # Kopf asks for the user's name, which a container's uid need not have
        clusterwide=not namespace,
        namespaces=[namespace] if namespace else (),
        stop_flag=stop,
    )
    await asyncio.wait(parts, return_when=asyncio.FIRST_COMPLETED)
    if not stop.is_set():
        # One watch failed. Kopf would cancel the others together with what they need to end, and may hang by that.
        others = [t for t in asyncio.all_tasks() if t.get_name().startswith("watcher for ")]
        for watcher in others:
            watcher.cancel()
        if others:
            await asyncio.wait(others, timeout=10)
        stop.set()
    try:
        await kopf.run_tasks(parts)
    finally:
        await asyncio.sleep(0.25)  # in which aiohttp closes its connections


def _kopf_settings() -> kopf.OperatorSettings:
    s = kopf.OperatorSettings()
    s.peering.standalone = True  # we hold our own Lease
    s.scanning.disabled = True  # no rights to watch all namespaces and definitions are needed
    s.posting.enabled = False  # events are recorded by kube/events.py
    s.watching.server_timeout, s.watching.client_timeout = 290, 300
    s.watching.connect_timeout, s.watching.chunk_size = 10, 500
    s.watching.inactivity_timeout = 90.0  # bookmarks come every 60 s with up to a quarter of jitter
    s.networking.request_timeout = 30
    s.process.ultimate_exiting_timeout = 25  # below the Deployment's grace period
    s.persistence.finalizer = "matriarch.dev/operator"  # never set; named so that Kopf's default never appears
    return s


class _Login(kopf.ConnectionInfo):
    def as_ssl_context(self) -> ssl.SSLContext:
        return lenient(super().as_ssl_context())


async def _login(settings: kopf.OperatorSettings, **_: object) -> kopf.ConnectionInfo | None:
    found = kopf.login_with_service_account(settings=settings) or kopf.login_with_kubeconfig(settings=settings)
    return _Login(**{f.name: getattr(found, f.name) for f in fields(found)}) if found is not None else None
