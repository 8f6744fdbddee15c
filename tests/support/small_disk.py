"""A small disk, and the least free space that it had while something ran."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from dev.host import MissingPrerequisiteError
from dev.machine.privileges import is_privileged

MIB = 1 << 20


@contextlib.contextmanager
def small_disk(folder: Path, megabytes: int) -> Iterator[Path]:
    if not is_privileged():
        raise MissingPrerequisiteError("this test mounts a small file system", "root")
    folder.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def leave_free(disk: Path, megabytes: int) -> Path:
    """Fill the disk with the file of another program, and return that file."""
    filler = disk / "other-program"
    filler.unlink(missing_ok=True)
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - megabytes * MIB)
    return filler


@contextlib.contextmanager
def staying_free(disk: Path, megabytes: int) -> Iterator[None]:
    """Fail if the disk has less free space at any sample during the block."""
    samples = [shutil.disk_usage(disk).free]
    done = threading.Event()

    def sample() -> None:
        while not done.wait(0.002):
            samples.append(shutil.disk_usage(disk).free)

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert min(samples) >= megabytes * MIB
