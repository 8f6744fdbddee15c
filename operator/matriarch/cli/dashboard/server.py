"""Serve the dashboard until Ctrl-C, and open it in the user's browser."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import webbrowser
from urllib.parse import quote

from matriarch.cli import terminal
from matriarch.cli.dashboard.backend import kubeconfig_backend
from matriarch.cli.kubernetes.cluster import call, get_cluster
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.terminal import show
from matriarch.common.console import note, printable
from matriarch.serve.access import Access
from matriarch.serve.discovery import find_serve
from matriarch.serve.listening import Listening, serving
from matriarch.web.backend import Backend


def run(name: str | None, namespace: str | None, *, port: int, open_browser: bool) -> None:
    async def work(kube: PodClient, here: str) -> None:
        backend = kubeconfig_backend(kube, here)
        user = (await backend.session())["user"]
        if name is not None:
            await get_cluster(kube, here, name)
            access = Access(f"/clusters/{quote(here)}/{quote(name)}/overview")
        else:
            access = Access(f"/?namespace={quote(namespace)}" if namespace else "/")
        await _present(backend, access, f"acts as {user} in Kubernetes", port=port, open_browser=open_browser)

    call(work, namespace, interrupted="the dashboard was not started")


def run_local(url: str | None, *, port: int, open_browser: bool) -> None:
    """Open the database's `serve`. Without one, show the database as that does, but take no scheduled backups."""
    from matriarch.cli.serve.settings import read_settings
    from matriarch.serve.server import local_backend

    settings = read_settings(ServeOptions(url=url))

    if port == 0 and (links := terminal.run(find_serve(settings.url))) is not None:
        show(links.to_print)
        sys.stdout.flush()
        note("This link opens the running `matriarch serve` until that stops. Do not share it.")
        if open_browser and _has_desktop():
            webbrowser.open(links.for_browser)
        return

    async def work() -> None:
        async with local_backend(settings) as backend:
            await _present(backend, Access(), f"opens {backend.address}", port=port, open_browser=open_browser)

    terminal.run(work())


async def _present(backend: Backend, access: Access, effect: str, *, port: int, open_browser: bool) -> None:
    listening = Listening(port)
    async with serving(access.application(backend, listening), listening) as bound:
        origin = f"http://127.0.0.1:{bound}"
        show(origin + access.link)
        sys.stdout.flush()
        note(printable(f"This link {effect} until you press Ctrl-C. Do not share it."))
        if open_browser and _has_desktop():
            # With BROWSER set, the call lasts as long as the browser runs.
            link = origin + access.new_launch_link()
            threading.Thread(target=webbrowser.open, args=(link,), name="browser", daemon=True).start()
        await asyncio.Event().wait()


def _has_desktop() -> bool:
    """Without one, `webbrowser` would start a text browser in the terminal."""
    return any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))) or sys.platform == "darwin"
