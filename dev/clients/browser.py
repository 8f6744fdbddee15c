"""Chromium and axe-core, for the dashboard's tests and screenshots.

    python -m dev.browser      install what is missing, and print both paths

Chromium is the program that `MATRIARCH_CHROMIUM` names, or the one on PATH, or else Debian's package. axe-core is
pinned in dev/clients/axe/ and installed into the cache.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from playwright.async_api import Browser, async_playwright

from dev.host import CACHE, PROJECT, DevError, lock, run, say

AXE_SOURCE = Path(__file__).with_name("axe")
FLAGS = (
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)


def ensure_chromium() -> Path:
    """Return the path of Chromium, after installing it if necessary. Raises DevError."""
    name = os.environ.get("MATRIARCH_CHROMIUM", "chromium")
    if name == "chromium" and shutil.which(name) is None:
        _install_package("chromium")
    executable = shutil.which(name)
    if executable is None:
        raise DevError(f"There is no program {name}. Set MATRIARCH_CHROMIUM to the path of Chromium or Chrome.")
    return Path(executable)


def ensure_axe() -> Path:
    """Return the path of axe-core's script. npm checks the download against the hash in the lock file."""
    folder = CACHE / "axe" / hashlib.sha256((AXE_SOURCE / "package-lock.json").read_bytes()).hexdigest()[:12]
    with lock(CACHE / "axe" / "lock"):
        if not (folder / "complete").exists():
            if shutil.which("npm") is None:
                _install_package("npm")
            say("Installing axe-core")
            shutil.copytree(AXE_SOURCE, folder, dirs_exist_ok=True)
            run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", cwd=folder)
            (folder / "complete").touch()
    return folder / "node_modules" / "axe-core" / "axe.min.js"


@asynccontextmanager
async def chromium() -> AsyncIterator[Browser]:
    """Run a headless Chromium with an empty profile and without background traffic."""
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=ensure_chromium(), args=FLAGS)
        try:
            yield browser
        finally:
            await browser.close()


def _install_package(step: str) -> None:
    with lock(CACHE / "apt.lock"):
        run(PROJECT / "dev" / "setup.sh", step, timeout=900)


def main() -> None:
    try:
        print(ensure_chromium(), ensure_axe(), sep="\n")
    except DevError as error:
        sys.exit(str(error))
