"""Find an application's database in the settings of its framework. Only Django's are run; the others are read."""

from __future__ import annotations

import configparser
import json
import os
import re
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from matriarch.cli.settings.project import Project
from matriarch.cli.terminal import note, usage, warn
from matriarch.common.prisma_project import find_project
from matriarch.migrations.project_tool import ProjectTool

DJANGO_TIMEOUT = 120  # seconds
_MARK = "matriarch-databases="
_PRINT_DATABASES = (
    f"import json; from django.conf import settings; print('{_MARK}' + json.dumps(settings.DATABASES, default=str))"
)
# `url = env("NAME")` or `url = "file:dev.db"` in a schema, and their TypeScript forms in prisma.config.ts
_PRISMA_URL = re.compile(
    r"""\b(?P<field>directUrl|url|connection)\s*[=:]\s*"""
    r"""(?:(?:env\(\s*["']|process\.env(?:\.|\[["']))(?P<name>\w+)|["'](?P<url>[^"']+))"""
)


@dataclass(frozen=True, slots=True)
class FoundDatabase:
    url: str = field(repr=False)
    origin: str
    variable: str | None = None  # set if this variable of `.env` holds the URL, which then needs no copy


def find_database(root: Path, tool: ProjectTool | None) -> FoundDatabase | None:
    project = Project(root)
    for name, literal in (*_prisma_sources(root), ("DATABASE_URL", "")):
        if literal:
            return FoundDatabase(literal, "Prisma's settings")
        if name and (found := project.lookup(name)):
            return FoundDatabase(found.value.strip(), found.file or "the environment", found.file and name)
        if name and (url := Project(root, env_files=(".env.local",)).get(name)):
            return FoundDatabase(url, ".env.local")
    if tool is not None and tool.name == "Django":
        return FoundDatabase(django_url(_django_database(root, tool.command[0])), "Django's settings")
    return _in_alembic_ini(root)


def _prisma_sources(root: Path) -> list[tuple[str, str]]:
    """Return each variable's name or literal URL. `directUrl` comes first, because `url` then leads to a pooler."""
    if os.environ.get("DATABASE_URL"):  # Every later command would prefer it too.
        return []
    prisma = find_project(root)
    files = [*root.glob("prisma.config.*"), *(prisma.schema_folder.glob("*.prisma") if prisma else ())]
    text = re.sub(r"(?m)^\s*//.*", "", "\n".join(file.read_text(errors="replace") for file in files))
    found = sorted(_PRISMA_URL.finditer(text), key=lambda each: each["field"] != "directUrl")
    return [(each["name"] or "", each["url"] or "") for each in found]


def _in_alembic_ini(root: Path) -> FoundDatabase | None:
    parser = configparser.ConfigParser({"here": str(root).replace("%", "%%")})
    try:
        parser.read(root / "alembic.ini", "utf-8-sig")
        url = parser.get("alembic", "sqlalchemy.url")
    except (configparser.Error, UnicodeError):
        return None
    return FoundDatabase(url, "alembic.ini") if url and not url.startswith("driver:") else None  # the template's


def _django_database(root: Path, python: str) -> Mapping[str, Any]:
    note(f"asking Django for its database, with `{python} manage.py shell`")
    try:
        output = subprocess.run(
            [python, "manage.py", "shell", "-c", _PRINT_DATABASES],
            cwd=root,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=DJANGO_TIMEOUT,
            check=True,
        ).stdout.decode(errors="replace")
        databases: dict[str, Mapping[str, Any]] = json.loads(output.partition(_MARK)[2].partition("\n")[0])
    except (OSError, subprocess.SubprocessError, ValueError):  # Its output is not shown, since it may quote secrets.
        usage(
            f"`{python} manage.py shell` did not report Django's settings. Activate the project's virtual environment, "
            "or name the database, as in `matriarch init --url file:./db.sqlite3`."
        )
    if others := sorted(databases.keys() - {"default"}):
        warn(f"Only Django's default database is backed up, and not {', '.join(others)}.")
    return databases.get("default", {})


def django_url(database: Mapping[str, Any]) -> str:
    """Convert an entry of Django's DATABASES."""
    engine = database.get("ENGINE", "")
    if re.search("sqlite|spatialite", engine):
        return "file:" + str(database["NAME"]).removeprefix("file:")
    if not re.search("postg|psql", engine):
        usage(f"Django uses {engine}, which is not known as PostgreSQL or SQLite. If it is one of them, add --url.")
    user, password, host, port, name = (
        quote(str(database.get(key) or ""), safe="") for key in ("USER", "PASSWORD", "HOST", "PORT", "NAME")
    )
    options = {key: value for key, value in database.get("OPTIONS", {}).items() if isinstance(value, str)}
    if port and not host:
        options["port"] = port
        port = ""
    login = f"{user}{password and ':'}{password}"
    query = urlencode(options, quote_via=quote)
    return f"postgresql://{login}{login and '@'}{host}{port and ':'}{port}/{name}{query and '?'}{query}"
