"""`matriarch status --watch`. It polls, because a watch would hide an outage of the API server."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from datetime import UTC, datetime

from matriarch.cli.kubernetes.cluster import call, get_current_cluster, render_status, status_document
from matriarch.cli.terminal import show
from matriarch.common.console import note, printable
from matriarch.common.errors import Unavailable
from matriarch.decide.health.cluster import assess_cluster
from matriarch.kube.client import Kube

INTERVAL = 1.0  # seconds
_CLEAR_SCREEN = "\x1b[H\x1b[J"


def watch(name: str, namespace: str | None, *, as_json: bool) -> None:
    redraw = not as_json and sys.stdout.isatty() and os.environ.get("TERM") != "dumb"

    async def work(kube: Kube, here: str) -> None:
        await watch_status(kube, here, name, as_json=as_json, redraw=redraw)

    call(work, namespace, interrupted="nothing was changed")


async def watch_status(kube: Kube, namespace: str, name: str, *, as_json: bool, redraw: bool) -> None:
    """Redraw the status, or print it whenever it changes. Raise Refused when the cluster is deleted."""
    started = datetime.now(UTC)
    shown = None
    failing = False
    while True:
        try:
            cluster = await get_current_cluster(kube, namespace, name)
            failing = False
        except Unavailable as error:
            if shown is None:
                raise
            if not failing:
                note(printable(f"{error}; retrying, the status above may be outdated"))
            failing = True
        else:
            # With a fixed time, the growing age of the last backup is not a change.
            state = json.dumps(cluster) if as_json else render_status(cluster, started)
            now = datetime.now(UTC)
            state += str(assess_cluster(cluster, now).problems)  # A backup that does not start changes no field.
            if redraw or state != shown:
                if as_json:
                    show(json.dumps(status_document(cluster, now)))
                else:
                    heading = f"{_CLEAR_SCREEN if redraw else ''}{now:%Y-%m-%d %H:%M:%S} UTC"
                    show(f"{heading}\n{render_status(cluster, now)}\n")
                sys.stdout.flush()
            shown = state
        await asyncio.sleep(INTERVAL)
