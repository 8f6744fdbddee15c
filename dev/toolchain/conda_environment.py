"""Install programs from conda-forge into the cache, for tests."""

from __future__ import annotations

import shutil
from pathlib import Path

from dev.host import CACHE, MissingPrerequisiteError, lock, run, say
from dev.toolchain import programs


def ensure(name: str, *packages: str) -> Path:
    """Return a conda environment with these packages, after creating it if it is missing."""
    prefix = CACHE / f"{name}-{programs.digest(*packages)}"
    with lock(CACHE / f"{name}.lock"):
        if not (prefix / "complete").exists():
            if shutil.which("micromamba") is None:
                raise MissingPrerequisiteError(f"{name} comes from conda-forge: install micromamba", "micromamba")
            say(f"fetching {name} from conda-forge")
            shutil.rmtree(prefix, ignore_errors=True)
            places = "--root-prefix", prefix / "packages", "--prefix", prefix / "env"
            channel = "--channel", "conda-forge", "--override-channels"
            run("micromamba", "create", "--yes", "--quiet", *places, *channel, *packages, timeout=600)
            shutil.rmtree(prefix / "packages")
            (prefix / "complete").touch()
    return prefix / "env"
