"""Find the files that import a changed module, so that CI can run their areas."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

Importers = Mapping[str, set[str]]
"""For each Python file, the files that import it. All paths are relative to the project."""


def read_importers(project: Path, files: Iterable[str]) -> Importers:
    """Read the import statements of all Python files, including those inside functions."""
    paths = {_module_name(path): path for path in files if path.endswith(".py")}
    importers: dict[str, set[str]] = {}
    for path in paths.values():
        for name in _imported_names(ast.parse((project / path).read_bytes())):
            # The last part of the name is either a module or something that a module defines.
            if imported := paths.get(name) or paths.get(name.rpartition(".")[0]):
                importers.setdefault(imported, set()).add(path)
    return importers


def import_distances(changes: Iterable[str], importers: Importers) -> dict[str, int]:
    """Return the files that depend on the changes: 0 for a changed file, 1 for a file that imports it, and so on."""
    distances: dict[str, int] = {}
    level = set(changes)
    distance = 0
    while level:
        distances |= dict.fromkeys(level, distance)
        level = {importer for path in level for importer in importers.get(path, ())} - distances.keys()
        distance += 1
    return distances


def _module_name(path: str) -> str:
    return path.removeprefix("operator/").removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _imported_names(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
