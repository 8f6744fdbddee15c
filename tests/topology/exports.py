"""Export a cluster with members into an ordinary database."""

from __future__ import annotations

from matriarch.common.progress import ProgressTracker
from matriarch.sql.server import Server
from matriarch.topology.export import run


async def export(sources, target, *, replace=True):
    servers = [Server.from_url(url) for url in sources]
    return await run.export(servers, Server.from_url(target), ProgressTracker(), replace=replace)
