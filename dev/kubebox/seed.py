"""Seed new nodes with unpacked images, by hard-linking a containerd directory that is built once.

Unpacking the images costs seconds of work for every node of every new cluster. Layers never change once they are
unpacked (containers write above them), so all nodes can share them; only containerd's two small databases are copied.
"""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from dev.host import CACHE, DevError, lock, run, say
from dev.kubebox import nodeimages
from dev.kubebox.names import RUN
from dev.kubebox.processes import Processes

FOLDER = CACHE / "seeds"
_MAX_SEEDS = 2
_SHARED = ("io.containerd.content.v1.content/blobs", "io.containerd.snapshotter.v1.overlayfs/snapshots")
_COPIED = ("io.containerd.metadata.v1.bolt/meta.db", "io.containerd.snapshotter.v1.overlayfs/metadata.db")

_SETTINGS = """\
version = 2
root = "{root}"
state = "{run}/state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
[grpc]
  address = "{socket}"
[ttrpc]
  address = "{socket}.ttrpc"
"""


def ensure(key: str, archives: Iterable[Path]) -> None:
    """Build the seed `key` from these images if it is missing, and prune old seeds. Nodes keep their hard links."""
    path = FOLDER / key
    if path.exists():
        return
    with lock(CACHE / "seed.lock"):
        if path.exists():
            return
        say("unpacking the images once for all new nodes")
        staging = FOLDER / f".{key}"
        shutil.rmtree(staging, ignore_errors=True)
        staging.mkdir(parents=True)
        _fill(staging, archives)
        staging.rename(path)
        newest = sorted(_list_seeds(), key=lambda p: p.stat().st_mtime, reverse=True)
        for old in newest[_MAX_SEEDS:]:
            shutil.rmtree(old, ignore_errors=True)


def _list_seeds() -> list[Path]:
    return [p for p in FOLDER.glob("*") if not p.name.startswith(".")]


def _fill(root: Path, archives: Iterable[Path]) -> None:
    folder = RUN / f"seed-{os.getpid()}"
    folder.mkdir(parents=True, exist_ok=True)
    socket = folder / "containerd.sock"
    settings = folder / "containerd.toml"
    settings.write_text(_SETTINGS.format(root=root, run=folder, socket=socket))
    processes = Processes(folder)
    try:
        processes.start("containerd", ["containerd", "--config", settings])
        processes.wait("containerd", lambda: nodeimages.is_responding(socket), 60, "containerd's answer")
        for archive in archives:
            nodeimages.load_into(socket, nodeimages.unpack(archive))
    finally:
        processes.stop("containerd", number=signal.SIGTERM)
        shutil.rmtree(folder, ignore_errors=True)


def populate_root(root: Path) -> bool:
    """Populate a new containerd root from the newest seed. Return False if no seed can be used."""
    seeds = sorted(_list_seeds(), key=lambda p: p.stat().st_mtime)
    if not seeds or root.exists():
        return False
    staging = root.with_name(f"{root.name}.half")
    shutil.rmtree(staging, ignore_errors=True)
    try:
        for name in _SHARED:
            (staging / name).parent.mkdir(parents=True, exist_ok=True)
            run("cp", "--archive", "--link", seeds[-1] / name, staging / name)
        for name in _COPIED:
            (staging / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(seeds[-1] / name, staging / name)
    except (DevError, OSError) as e:  # different file system, or the seed is being pruned; seeding is optional
        say(f"nodes start without unpacked images: {e}")
        with suppress(OSError):
            shutil.rmtree(staging)
        return False
    staging.rename(root)
    return True
