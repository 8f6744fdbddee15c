"""A temporary registry, and the tool that pushes to it."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

from dev.host import PROJECT, run
from dev.machine.ports import free_port
from dev.machine.privileges import need_privileges
from dev.servers import registry


@contextlib.contextmanager
def local_registry(folder: Path) -> Iterator[int]:
    """Yield the port of a registry on localhost. Its folder is deleted afterwards, because images are large."""
    if not shutil.which("skopeo"):
        need_privileges("installing skopeo")
        run(PROJECT / "dev/setup.sh", "skopeo")
    port = free_port("127.0.0.1")
    try:
        registry.start(folder, port)
        yield port
    finally:
        registry.stop(folder)
        shutil.rmtree(folder, ignore_errors=True)
