"""Read the layout of Drizzle before 1.0, whose journal lists the migrations in order."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

from matriarch.migrations.source.folder import Folder, ignored_by
from matriarch.migrations.source.model import MigrationSource, bad_source
from matriarch.migrations.source.names import file_number
from matriarch.migrations.source.prisma import whole_file

_JOURNALS = (Path("meta/_journal.json"), Path("_journal.json"))  # A ConfigMap has no subfolders.


def find_journal(folder: Folder) -> Path | None:
    return next((path for path in _JOURNALS if path in folder.paths), None)


def read(folder: Folder, journal: Path) -> MigrationSource:
    entries: dict[str, int | None]
    warnings: list[str] = []
    try:
        document = json.loads((folder.root / journal).read_bytes())
        entries = {str(entry["tag"]): int(entry["when"]) for entry in document["entries"]}
    except (ValueError, KeyError, TypeError, OverflowError) as error:
        problem = f"{folder.root / journal} is not a valid Drizzle journal: {error}. Restore it from version control."
        names = sorted((path.stem for path in folder.sql_files()), key=file_number)
        if not names or len(set(map(file_number, names)) - {()}) < len(names):
            raise bad_source(problem) from None
        entries = dict.fromkeys(names)
        warnings.append(f"{problem} Until then, all files run in the order of their numbers.")
    paths = {path.stem: path for path in folder.sql_files() if path.stem in entries or file_number(path.stem)}
    files = [whole_file(tag, folder.text(paths[tag]), "Drizzle", when) for tag, when in entries.items() if tag in paths]
    # These stay in the source, because the history may list them.
    for name in sorted(paths.keys() - entries.keys()):
        position = sum(file_number(file.name) <= file_number(name) for file in files)
        files.insert(position, replace(folder.migration(paths[name]), ignored="Drizzle's journal does not list it"))
    return MigrationSource(
        "sql",
        tuple(files),
        layout="Drizzle",
        warnings=(*warnings, *ignored_by("Drizzle", folder.leftovers(paths.values()))),
        refusals=tuple(
            f"{journal} lists {tag}.sql, which is missing. Restore it." for tag in entries if tag not in paths
        ),
    )
