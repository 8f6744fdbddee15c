"""Find the Prisma project around a folder, and what it means by a relative SQLite URL.

Prisma up to 6 takes the URL from the schema, and resolves it against the schema's folder. Prisma 7 takes it from
prisma.config.ts, and resolves it against that file's folder. The files are only searched as text, never run.
"""

from __future__ import annotations

import json
import os
import re
from dataclasses import dataclass
from pathlib import Path

_DATASOURCE = re.compile(r"^\s*datasource\s+\w+\s*\{([^}]*)\}", re.MULTILINE)
_FILE_URL = re.compile(r"""^(?![ \t]*(?:#|//)).*?[=:"'`][ \t]*file:([^"'`?#\r\n]+)""", re.MULTILINE)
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
    return int(match[1]) if (match := re.match(r"[\^~>=v ]*(\d+)", version)) else None


def find_project(start: Path) -> PrismaProject | None:
    """Return the project that the absolute path `start` belongs to, or None if it has no Prisma schema."""
    package = package_folder(start) or (start.parent if start.name == "prisma" else start)
    config = "\n".join(_read(package / f"prisma.config.{suffix}") for suffix in ("ts", "mts", "js", "mjs"))
    named = [
        *re.findall(r"""\bschema:\s*["'](.+?)["']""", config),
        _json_value(package / "package.json", "prisma", "schema"),
    ]
    places = [start / "prisma", start, *(package / name for name in named if name), package / "prisma"]
    for place in (*places, package / "prisma" / "schema"):
        for path in [place] if place.suffix == ".prisma" else sorted(place.glob("*.prisma")):
            if datasource := _DATASOURCE.search(re.sub(r"(?m)^\s*//.*", "", _read(path))):
                folder = Path(os.path.normpath(path.parent))
                texts = [datasource[1], config, _read(folder / ".env"), *(_read(package / name) for name in _ENV_FILES)]
                declared = frozenset(Path(url.strip()) for url in _FILE_URL.findall("\n".join(texts)))
                # A driver adapter in the configuration opens the file itself.
                uses_schema = re.search(r"\burl\s*=", datasource[1]) and not re.search(r"\badapter\s*[(:]", config)
                return PrismaProject(folder, folder if uses_schema else package, declared)
    return None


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
