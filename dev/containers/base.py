"""The images' base `localhost/debian:trixie-slim`, bootstrapped from Debian's archive where no registry is reachable.

It stands for `docker.io/library/debian:trixie-slim`: a minimal Debian without documentation, manual pages and
translations, and with the same rule for packages that are installed on top.
"""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path

from dev.host import CACHE, DevError, lock, need_tools, run, say, succeeds, unmount_below
from dev.machine.hostconfig import apt_settings, debian_archives
from dev.machine.privileges import can_build_images

NAME = "localhost/debian:trixie-slim"
SUITE = "trixie"

SLIM = """\
path-exclude=/usr/share/doc/*
path-exclude=/usr/share/man/*
path-exclude=/usr/share/info/*
path-exclude=/usr/share/locale/*
path-exclude=/usr/share/lintian/*
path-exclude=/usr/share/linda/*
path-exclude=/usr/share/groff/*
path-include=/usr/share/doc/*/copyright
"""

SOURCES = (
    "# Where packages come from is told at build time (dev/machine/hostconfig.py) and does not stay in the image.\n"
)

# Apt in a container must neither keep archives nor start services.
CONTAINER = {
    "etc/dpkg/dpkg.cfg.d/docker": SLIM,
    "etc/apt/sources.list": SOURCES,
    "etc/apt/apt.conf.d/docker-clean": 'APT::Keep-Downloaded-Packages "false";\nAcquire::Languages "none";\n',
    "usr/sbin/policy-rc.d": "#!/bin/sh\nexit 101\n",
}

REMOVED = (
    "usr/share/doc/*",
    "usr/share/man/*",
    "usr/share/info/*",
    "usr/share/locale/*",
    "usr/share/lintian/*",
    "var/cache/apt/*",
    "var/lib/apt/lists/*",
    "var/log/*",
    "usr/share/i18n/locales/*",
)


def key() -> str:
    """Return a value that changes with any input of the base image."""
    text = repr((SUITE, sorted(CONTAINER.items()), REMOVED))
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def can_bootstrap() -> bool:
    """Return whether the base can be created here. Ubuntu's apt, for example, knows no Debian archive."""
    return can_build_images() and debian_archives().main is not None


def ensure() -> str:
    """Return the base image's name in buildah's store. Creating it takes under a minute, once."""
    need_tools("buildah")
    image_name = f"{NAME}-{key()}"
    with lock(CACHE / "base.lock"):
        if not succeeds("buildah", "inspect", "--type", "image", image_name):
            _commit(_bootstrap(), image_name)
    return image_name


def _bootstrap() -> Path:
    root = CACHE / "base" / key()
    if root.exists():
        return root
    mirror = debian_archives().main
    if mirror is None:
        raise DevError("apt knows no Debian archive to bootstrap the base from; run `apt-get update`, or use Docker")
    half = root.with_name(f"{root.name}.half")
    try:
        _mmdebstrap(half, mirror)
    except DevError as e:
        say(f"base image: falling back to debootstrap: {e}")
        _empty(half)
        run("debootstrap", "--variant=minbase", SUITE, half, mirror, timeout=1800)
    for pattern in REMOVED:
        for path in half.glob(pattern):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
    for name, text in CONTAINER.items():
        path = half / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755 if name.endswith("policy-rc.d") else 0o644)
    half.rename(root)
    return root


def _mmdebstrap(root: Path, mirror: str) -> None:
    """Install the same packages as debootstrap does, several times faster."""
    say(f"base image: mmdebstrap of {SUITE}")
    _empty(root)
    options = [f"--aptopt={line}" for line in apt_settings()]
    options += [f"--dpkgopt={line}" for line in ("force-unsafe-io", *SLIM.splitlines())]
    run("mmdebstrap", "--mode=root", "--variant=minbase", *options, SUITE, root, mirror, timeout=1800)
    # mmdebstrap leaves these options in the result, and apt's may include a proxy's password.
    for folder in ("etc/apt/apt.conf.d", "etc/dpkg/dpkg.cfg.d"):
        (root / folder / "99mmdebstrap").unlink(missing_ok=True)


def _empty(root: Path) -> None:
    unmount_below(root)  # a bootstrap that was killed leaves /proc and /sys mounted
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)


def _commit(root: Path, name: str) -> None:
    container = run("buildah", "from", "scratch").strip()
    try:
        run("buildah", "add", container, root, "/")
        run(
            "buildah",
            "config",
            "--cmd",
            "bash",
            "--env",
            "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            container,
        )
        run("buildah", "commit", container, name)
    finally:
        run("buildah", "rm", container)
    shutil.rmtree(root)


if __name__ == "__main__":
    print(ensure())
