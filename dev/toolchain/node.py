"""Node.js, and folders of pinned npm packages in the cache."""

from __future__ import annotations

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from dev.host import MissingPrerequisiteError, run
from dev.machine.cache import cached_folder, fingerprint

NODE_PACKAGE = "nodejs=24.16.0"
MIN_NODE_VERSION = 22  # required by better-sqlite3 13


@dataclass(frozen=True, slots=True)
class Packages:
    node: Path
    folder: Path

    @property
    def modules(self) -> Path:
        return self.folder / "node_modules"

    @property
    def search_path(self) -> str:
        """A value for PATH that includes Node.js and the packages' programs."""
        return os.pathsep.join([str(self.modules / ".bin"), str(self.node.parent), os.environ["PATH"]])


def install(source: Path, *, compile_addons: tuple[str, ...] = ()) -> Packages:
    """Copy a folder with a package-lock.json into the cache and install its packages. Raises DevError.

    Only the install scripts of `compile_addons` run. These packages are compiled instead of downloading a binary.
    """
    node = _ensure_node()

    def build(folder: Path) -> None:
        shutil.copytree(source, folder, dirs_exist_ok=True)
        packages = Packages(node, folder)
        environment = os.environ | {"PATH": packages.search_path, "npm_config_update_notifier": "false"}
        run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=folder, env=environment)
        environment |= {
            "npm_config_build_from_source": "true",
            "npm_config_nodedir": str(node.resolve().parents[1]),  # has the headers, which node-gyp would download
            "CFLAGS": "-O0",  # Optimizing SQLite takes minutes.
            "CXXFLAGS": "-O0",
        }
        for addon in compile_addons:
            run("npm", "run", "install", cwd=packages.modules / addon, env=environment)

    key = fingerprint(source, run(node, "--version"), *compile_addons)
    return Packages(node, cached_folder(f"node/{source.name}", key, build))


def _ensure_node() -> Path:
    installed = shutil.which("node")
    if installed and int(run(installed, "--version").lstrip("v").split(".")[0]) >= MIN_NODE_VERSION:
        return Path(installed)

    def build(folder: Path) -> None:
        if shutil.which("micromamba") is None:
            needed = f"Node.js {MIN_NODE_VERSION} or later, or micromamba"
            raise MissingPrerequisiteError(f"these tests need {needed}", needed)
        channel = ["--channel", "conda-forge", "--override-channels"]
        run("micromamba", "create", "--yes", "--quiet", "--prefix", folder / "env", *channel, NODE_PACKAGE)

    return cached_folder("node/runtime", fingerprint(NODE_PACKAGE), build) / "env" / "bin" / "node"
