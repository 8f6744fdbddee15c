"""Read a migrations folder as the tool that wrote it would.

The tool `prisma` reads `NAME/migration.sql`. The tool `sql` detects the layout of other tools. Every SQL file below the
folder becomes a migration, is a down file, or is named in a warning or a refusal. Most refusals are part of the result
instead of being raised, because the database's history decides whether they matter; see `migrations/selection.py`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote

from matriarch.migrations.known_tools import PRISMA_MIGRATIONS
from matriarch.migrations.project_tool import why_no_files
from matriarch.migrations.source import drizzle, flyway, numbered, prisma
from matriarch.migrations.source.folder import list_folder, refuse_only_code, unpaired_down_files
from matriarch.migrations.source.model import MigrationFile, MigrationSource, Tool, bad_source
from matriarch.migrations.source.placeholders import Placeholders
from matriarch.migrations.statements import Engine

__all__ = ["Engine", "MigrationFile", "MigrationSource", "Tool", "read_migrations"]

# As Go's drivers write it: _fk=1, _foreign_keys=on or _pragma=foreign_keys(1)
_FOREIGN_KEYS = re.compile(r"[?&](_fk|(_|_pragma=)?foreign_keys) ?[=(] ?(?P<on>1|on|true|yes)?", re.IGNORECASE)


def read_migrations(
    directory: Path | str,
    tool: Tool = "prisma",
    *,
    placeholders: Mapping[str, str] | None = None,
    environment: Mapping[str, str] | None = None,
    flat: bool = False,
    url: str = "",
) -> MigrationSource:
    """Read all migrations. Raises Refused (BadMigrationSource, PrismaUnsupported).

    Flyway and goose also take placeholders from `environment`. `flat` means that the folder is a mounted ConfigMap.
    The database's `url` may state whether SQLite's foreign keys are on.
    """
    directory = Path(directory).expanduser()
    try:
        prisma.refuse_prisma_8(directory, whole_project=tool == "prisma")
        folder = list_folder(directory)
        if tool == "prisma" and not flat:
            refuse_only_code(folder)
        if tool == "prisma":
            return prisma.read_config_map(folder) if flat else prisma.read(folder, tool)
        if (journal := drizzle.find_journal(folder)) is not None:
            return drizzle.read(folder, journal)
        if prisma.matches(folder):
            return prisma.read(folder, tool)
        reader = flyway.read if flyway.matches(folder) else numbered.read
        source = reader(folder, Placeholders(placeholders or {}, environment or {}))
        files = source.files
        if not files:
            refuse_only_code(folder)
        if setting := _FOREIGN_KEYS.search(unquote(url)):
            files = tuple(
                replace(file, foreign_keys="on" if setting["on"] else file.foreign_keys, may_cascade=False)
                for file in files
            )
        return replace(source, files=files, warnings=(*source.warnings, *unpaired_down_files(folder, files)))
    except OSError as error:
        if directory == PRISMA_MIGRATIONS and not os.path.lexists(directory.parent):  # the default, without Prisma
            raise bad_source(" ".join(why_no_files([]))) from None
        raise bad_source(
            f"Cannot read {error.filename}: {error.strerror}. Check the path of the migrations directory."
        ) from None
