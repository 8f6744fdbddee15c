"""Serve the dashboard until Ctrl-C, and open it in the user's browser."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import webbrowser
from urllib.parse import quote

from aiohttp import web

from matriarch.cli import terminal
from matriarch.cli.dashboard.backend import kubeconfig_backend
from matriarch.cli.dashboard.key import LAUNCH_PATH, RunKey
from matriarch.cli.kubernetes.cluster import call, get_cluster
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.serve.loopback import only_local_callers, serving
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.terminal import note, printable, show
from matriarch.web.api import application
from matriarch.web.backend import Backend


def run(name: str | None, namespace: str | None, *, port: int, open_browser: bool) -> None:
    async def work(kube: PodClient, here: str) -> None:
        backend = kubeconfig_backend(kube, here)
        user = (await backend.session())["user"]
        if name is not None:
            await get_cluster(kube, here, name)
            key = RunKey(f"/clusters/{quote(here)}/{quote(name)}/overview")
        else:
            key = RunKey(f"/?namespace={quote(namespace)}" if namespace else "/")
        await _present(backend, key, f"acts as {user} in Kubernetes", port=port, open_browser=open_browser)

    call(work, namespace, interrupted="the dashboard was not started")


def run_local(url: str | None, *, port: int, open_browser: bool) -> None:
    """Show one database as `serve` does, but take no scheduled backups. A missed one is still reported."""
    from matriarch.cli.serve.server import local_backend
    from matriarch.cli.serve.settings import read_settings

    settings = read_settings(ServeOptions(url=url))

    async def work() -> None:
        async with local_backend(settings) as backend:
            await _present(backend, RunKey("/"), f"opens {backend.address}", port=port, open_browser=open_browser)

    terminal.run(work())


async def _present(backend: Backend, key: RunKey, access: str, *, port: int, open_browser: bool) -> None:
    def backend_for(request: web.Request) -> Backend:
        key.require(request)
        return backend

    app = application(backend_for, only_local_callers)
    app.router.add_get(LAUNCH_PATH, key.launch, allow_head=False)
    async with serving(app, port) as bound:
        origin = f"http://127.0.0.1:{bound}"
        show(origin + key.link)
        sys.stdout.flush()
        note(printable(f"This link {access} until you press Ctrl-C. Do not share it."))
        if open_browser and _has_desktop():
            # With BROWSER set, the call lasts as long as the browser runs.
            link = origin + key.new_launch_link()
            threading.Thread(target=webbrowser.open, args=(link,), name="browser", daemon=True).start()
        await asyncio.Event().wait()


def _has_desktop() -> bool:
    """Without one, `webbrowser` would start a text browser in the terminal."""
    return any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))) or sys.platform == "darwin"
