"""Step the clock of a single instance, with a preloaded library that offsets CLOCK_REALTIME.

The library is not part of the image. It is written into the running container's file system and disappears with the
container. Only processes started after `load` have it, and `move` then affects them while they run. PID 1 never loads
it, because restarting PID 1 would end the container; it reads no settable clock.
"""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Sequence
from pathlib import Path

from bench.common.processes import Process
from dev.host import DevError, run

SOURCE = Path(__file__).with_name("clock.c")
LIBRARY = "etc/fault-clock.so"
AHEAD = "etc/fault-clock"
PRELOAD = "etc/ld.so.preload"


def root(state: Path, processes: Sequence[Process]) -> Path:
    """Return containerd's writable root file system for the container of these processes.

    `state` is the nodes' runtime directory.
    """
    for process in processes:
        with contextlib.suppress(OSError):
            container = Path(f"/proc/{process.pid}/cgroup").read_text().splitlines()[0].rpartition("/")[2]
            for path in state.glob(f"*/containerd/*/k8s.io/{container}/rootfs"):
                return path
    raise DevError("the container does not run")


def load(rootfs: Path, seen: Path = Path("/")) -> None:
    """Preload the library into new processes of the container. `seen` is the path of `rootfs` inside it."""
    _write(rootfs, 0, new=True)
    library = rootfs / LIBRARY
    options = ("-std=gnu11", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", f'-DAHEAD="{seen / AHEAD}"')
    run("cc", *options, "-o", library, SOURCE)
    for path in (library, rootfs / AHEAD):
        path.chmod(0o755)  # readable by the container's user, whatever our umask is
    (rootfs / PRELOAD).write_text(f"{seen / LIBRARY}\n")
    (rootfs / PRELOAD).chmod(0o644)


def loaded(processes: Sequence[Process]) -> bool:
    """Return whether there is at least one process and all have loaded the library."""
    try:
        return bool(processes) and all(LIBRARY in Path(f"/proc/{p.pid}/maps").read_text() for p in processes)
    except OSError:  # the process has just exited
        return False


def move(rootfs: Path, seconds: int) -> None:
    """Set the container's clock `seconds` ahead of the host's. An offset of 0 resets it.

    Nothing happens where the container is gone.
    """
    with contextlib.suppress(FileNotFoundError):
        _write(rootfs, seconds)


def reset_offsets(state: Path) -> None:
    """Reset all clock offsets that an interrupted run left behind."""
    for path in state.glob(f"*/containerd/*/k8s.io/*/rootfs/{AHEAD}"):
        move(path.parent.parent, 0)


def _write(rootfs: Path, seconds: int, *, new: bool = False) -> None:
    """Write the offset in place with a single write, because processes have the file mapped."""
    with (rootfs / AHEAD).open("wb" if new else "r+b", buffering=0) as file:
        file.write(struct.pack("=q", seconds))
