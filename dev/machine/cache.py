"""Folders that are built once per set of inputs and shared by all clones."""

from __future__ import annotations

import hashlib
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from dev.host import CACHE, lock, run, say


def fingerprint(*inputs: Path | str) -> str:
    """Hash texts, files and folders. The result does not depend on where the clone is."""
    parts: list[object] = []
    for item in inputs:
        if isinstance(item, str):
            parts.append(item)
            continue
        paths = sorted(item.rglob("*")) if item.is_dir() else [item]
        files = [path for path in paths if not path.is_dir() and "__pycache__" not in path.parts]
        parts += [(str(path.relative_to(item)), path.read_bytes()) for path in files]
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:12]


def cached_folder(name: str, key: str, build: Callable[[Path], None]) -> Path:
    """Return the folder for this name and key. `build` fills it, unless an earlier call completed it."""
    folder = CACHE / f"{name}-{key}"
    complete = folder / ".complete"  # a marker instead of a rename, because installations record their own path
    with lock(CACHE / f"{name}-{key}.lock"):
        if not complete.exists():
            say(f"preparing {name} (once)")
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            build(folder)
            complete.touch()
    return folder


def cached_environment(name: str, requirements: Path) -> Path:
    """Return the `bin` folder of a Python environment with these locked requirements."""

    def build(folder: Path) -> None:
        run(sys.executable, "-m", "venv", "--without-pip", folder)
        pip = [sys.executable, "-m", "pip", "--python", folder / "bin" / "python", "--disable-pip-version-check"]
        run(*pip, "install", "--quiet", "--no-compile", "--require-hashes", "--no-deps", "-r", requirements)

    return cached_folder(name, fingerprint(requirements, sys.version, sys.base_prefix), build) / "bin"
