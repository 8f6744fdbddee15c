"""List the folders of an application's project in which its settings, migrations and data can be."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

MAX_DEPTH = 4
MAX_FOLDERS = 5000
_SKIPPED = frozenset({
    "node_modules", "vendor", "deps", "site-packages", "third_party", "__pycache__", "dist", "build", "_build",
    "target", "test", "tests", "__tests__", "spec", "e2e", "testdata", "fixtures", "example", "examples", "docs",
    "templates", "backup", "backups",
})  # fmt: skip
_HIDDEN_DATA = (".data", ".db", ".tmp")
_FOREIGN = ("pyvenv.cfg", "PG_VERSION", "owner.json", "matriarch.env")  # packages, a server, a store, another project


@dataclass(frozen=True, slots=True)
class Folder:
    path: Path  # relative to the project's root
    files: tuple[str, ...]


def project_folders(root: Path) -> Iterator[Folder]:
    """Yield the root, then its subfolders, nearest first. Unreadable folders and other repositories are left out."""
    pending = deque([Path()])
    remaining = MAX_FOLDERS
    while pending:
        path = pending.popleft()
        _, folders, files = next(os.walk(root / path), ("", [], []))
        if path.parts and (".git" in folders or any(name in files for name in _FOREIGN)):
            continue
        yield Folder(path, tuple(sorted(files)))
        if len(path.parts) < MAX_DEPTH:
            children = [path / name for name in sorted(folders) if _is_searched(name)][:remaining]
            remaining -= len(children)
            pending.extend(children)


def _is_searched(name: str) -> bool:
    return name in _HIDDEN_DATA or not (name.startswith(".") or name in _SKIPPED)
