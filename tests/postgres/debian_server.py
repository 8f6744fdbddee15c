"""Debian's build of a PostgreSQL version that the command supports, but for which the operator has no image.

It needs the libraries of Debian unstable, so it gets its own root file system in the cache.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from dev.containers import rootfs
from dev.host import CACHE, PROJECT, DevError, lock, need_tools, run, unmount_below
from dev.machine.hostconfig import apt_settings, debian_archives
from dev.machine.privileges import need_privileges
from matriarch.postgres.version import VERSIONS


def server_rootfs(version: str) -> rootfs.Rootfs:
    """Return the image's root file system, or else one that has only PostgreSQL, contrib and matriarch-wal."""
    if version in VERSIONS:
        return rootfs.ensure(version)
    need_privileges(f"running Debian's PostgreSQL {version}")
    root = CACHE / f"debian-postgresql-{version}"
    with lock(root.with_suffix(".lock")):
        if not root.exists():
            unfinished = root.with_suffix(".unfinished")
            unmount_below(unfinished)
            shutil.rmtree(unfinished, ignore_errors=True)
            _unpack(version, unfinished)
            unfinished.rename(root)
    return rootfs.Rootfs(root, version=version)


def _unpack(version: str, root: Path) -> None:
    need_tools("mmdebstrap", "cc")
    mirror = debian_archives().main
    if mirror is None:
        raise DevError(f"apt knows no Debian archive with PostgreSQL {version}; run `apt-get update` on Debian")
    # A new major version is in experimental first, and may be built against the C library there.
    sources = [f"deb {mirror} {suite} main" for suite in ("unstable", "experimental")]
    pin = f"Package: src:postgresql-{version} src:glibc\nPin: release a=experimental\nPin-Priority: 500"
    options = [
        *(f"--aptopt={line}" for line in apt_settings()),
        f"--setup-hook=echo '{pin}' > \"$1/etc/apt/preferences\"",
        f"--include=postgresql-{version},base-files,bash,coreutils,dash,libc-bin",
    ]
    run("mmdebstrap", "--variant=extract", *options, "unstable", root, *sources, timeout=600)
    (root / "etc/apt/apt.conf.d/99mmdebstrap").unlink(missing_ok=True)  # It may hold a proxy's password.

    for folder in (rootfs.PACKAGE, "/etc/matriarch", "/var/lib/matriarch", "/usr/local/bin"):
        (root / folder.lstrip("/")).mkdir(parents=True, exist_ok=True)
    (root / "etc/passwd").write_text(f"postgres:x:{rootfs.UID}:{rootfs.GID}::/tmp:/bin/sh\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    run("cc", "-o", root / "usr/local/bin/matriarch-wal", PROJECT / "images/postgres/matriarch_wal.c")
