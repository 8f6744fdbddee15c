"""Find the Prisma project around a folder, and what it means by a relative SQLite URL.

Prisma up to 6 takes the URL from the schema, and resolves it against the schema's folder. Prisma 7 takes it from
prisma.config.ts, and resolves it against that file's folder. The files are only searched as text, never run.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

_DATASOURCE = re.compile(r"^\s*datasource\s+\w+\s*\{([^}]*)\}", re.MULTILINE)
_FILE_URL = re.compile(r"""^(?![ \t]*(?:#|//)).*?[=:"'`][ \t]*file:([^"'`?#\r\n]+)""", re.MULTILINE)
_COMMENT_LINE = re.compile(r"(?m)^\s*//.*")
_URL_SETTING = re.compile(r"\burl\s*=")  # in a datasource
_SCHEMA_OPTION = re.compile(r"""\bschema:\s*["'](.+?)["']""")  # in the configuration
_ADAPTER_OPTION = re.compile(r"\badapter\s*[(:]")
_MAJOR_VERSION = re.compile(r"[\^~>=v ]*(\d+)")  # of a version or a range, such as ^6.1.0
_ENV_FILES = (".env", ".env.local", ".env.development", ".env.test", ".env.production", ".env.example")


@dataclass(frozen=True, slots=True)
class PrismaProject:
    schema_folder: Path
    url_base: Path  # where Prisma starts a relative path
    declared_paths: frozenset[Path]  # of the `file:` URLs in the schema, the configuration and the .env files


def package_folder(start: Path) -> Path | None:
    """Return the nearest folder that has a package.json."""
    return next((folder for folder in (start, *start.parents) if os.access(folder / "package.json", os.F_OK)), None)


def prisma_major(package: Path) -> int | None:
    """Return the major version of Prisma that is installed in the package, or else the one that it asks for."""
    version = (
        _json_value(package / "node_modules/prisma/package.json", "version")
        or _json_value(package / "package.json", "devDependencies", "prisma")
        or _json_value(package / "package.json", "dependencies", "prisma")
    )
    match = _MAJOR_VERSION.match(version)
    return int(match[1]) if match else None


def find_project(start: Path) -> PrismaProject | None:
    """Return the project that the absolute path `start` belongs to, or None if it has no Prisma schema."""
    package = package_folder(start) or (start.parent if start.name == "prisma" else start)
    config = "\n".join(_read(package / f"prisma.config.{suffix}") for suffix in ("ts", "mts", "js", "mjs"))
    for path in _schema_files(start, package, config):
        schema = _COMMENT_LINE.sub("", _read(path))
        if datasource := _DATASOURCE.search(schema):
            return _describe_project(package, path, datasource[1], config)
    return None


def _schema_files(start: Path, package: Path, config: str) -> Iterator[Path]:
    """Yield the files that may declare the datasource, in order of preference."""
    names = [*_SCHEMA_OPTION.findall(config), _json_value(package / "package.json", "prisma", "schema")]
    configured = [package / name for name in names if name]
    for candidate in (start / "prisma", start, *configured, package / "prisma", package / "prisma" / "schema"):
        if candidate.suffix == ".prisma":
            yield candidate
        else:
            yield from sorted(candidate.glob("*.prisma"))


def _describe_project(package: Path, schema_file: Path, datasource: str, config: str) -> PrismaProject:
    folder = Path(os.path.normpath(schema_file.parent))
    texts = [datasource, config, _read(folder / ".env"), *(_read(package / name) for name in _ENV_FILES)]
    declared = frozenset(Path(url.strip()) for url in _FILE_URL.findall("\n".join(texts)))
    # A driver adapter in the configuration opens the file itself.
    uses_schema = _URL_SETTING.search(datasource) and not _ADAPTER_OPTION.search(config)
    return PrismaProject(folder, folder if uses_schema else package, declared)


def _read(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig", errors="replace") if path.is_file() else ""
    except OSError:
        return ""


def _json_value(path: Path, *keys: str) -> str:
    try:
        value = json.loads(_read(path))
        for key in keys:
            value = value[key]
    except (ValueError, KeyError, TypeError):
        return ""
    return str(value)
