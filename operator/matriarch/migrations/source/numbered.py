"""Read numbered migrations: plain files, files with marked sections, `NAME.up.sql` and Diesel's `NAME/up.sql`."""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from matriarch.migrations.next_steps import adopt_after
from matriarch.migrations.source.comments import has_statements
from matriarch.migrations.source.folder import Folder, ignored_by
from matriarch.migrations.source.model import ForeignKeys, Layout, MigrationFile, MigrationSource, bad_source
from matriarch.migrations.source.names import (
    DIESEL_DATE,
    diesel_version,
    file_number,
    is_code,
    is_set_aside,
    is_sql,
    suggests_down,
)
from matriarch.migrations.source.placeholders import Placeholders, replace_goose
from matriarch.migrations.statements import QUALIFIED, parse_name, split_statements

_WITHOUT_CODE: tuple[Layout, ...] = ("dbmate", "Diesel", "golang-migrate", "sql-migrate", "tern")
_MARKED_UP: tuple[Layout, ...] = ("dbmate", "goose", "sql-migrate")
_WITHOUT_FOREIGN_KEYS: tuple[Layout, ...] = (*_MARKED_UP, "Diesel", "node-sqlite")
_UP_FILE = re.compile(r"\d+_[^/]*\.up\.(\w*sql\w*|ddl|txt)")
_GO_TEMPLATE = re.compile(r"\{\{-?\s*(\.[A-Za-z_]|(template|env|if|range|install_snapshot)\s)")
_WORD_SEPARATOR = re.compile(r"[._-]+")
_UTC_TIMESTAMP = re.compile(r"\d{17}(?!\d)")  # as in 20250709035454123
_NUMBER_OR_PUNCTUATION = re.compile(r"(?P<number>\d+)|[\W_]")
_DELETE = rf"(?:WITH .*\b)?DELETE\sFROM ?(?P<table>{QUALIFIED})"
_INSERT = rf"(?:WITH .*\b)?(?P<verb>INSERT(?: OR \w+)?|REPLACE) INTO ?(?P<table>{QUALIFIED})"


def read(folder: Folder, placeholders: Placeholders) -> MigrationSource:
    numbered = [path for path in folder.sql_files() if file_number(path.stem)]
    downs = [path for path in numbered if _is_down_half(path, numbered)]
    files = {path: folder.migration(path) for path in numbered if path not in downs}
    if any(file.markers in _MARKED_UP for file in files.values()):
        files |= _other_marked_files(folder, files)
    if not any(file.markers for file in files.values()):
        files |= _files_in_numbered_folders(folder)

    layout = _detect_layout(files)
    files |= _files_with_other_extensions(folder, layout)
    files = {path: _apply_directives(folder, path, file, layout, placeholders) for path, file in files.items()}

    leftovers = folder.leftovers([*files, *downs])
    duplicates = [] if layout == "node-pg-migrate" else remove_duplicates(files)
    warnings, refusals = _explain_leftovers(folder, leftovers, files, layout)

    # dbmate sorts names as text. It rejects a file without a down marker, so a folder without any is not its own.
    sorts_as_text = layout == "dbmate" and any("migrate:down" in file.text for file in files.values())
    if layout == "dbmate" and not sorts_as_text:
        files = {path: replace(file, foreign_keys="on") for path, file in files.items()}
    if layout != "Diesel" and not any(file.has_down for file in files.values()):  # It may be written for Matriarch.
        files = {path: _mark_possible_cascade(file) for path, file in files.items()}

    if sorts_as_text:
        ordered = [files[path] for path in sorted(files, key=str)]
    else:
        ordered = sorted(files.values(), key=lambda file: _position(file.name, layout))
    return MigrationSource("sql", tuple(ordered), None, layout, tuple(warnings), (*duplicates, *refusals))


def _other_marked_files(folder: Folder, known: dict[Path, MigrationFile]) -> dict[Path, MigrationFile]:
    """Return the files that were skipped for their names, but that a tool runs because they have its marker."""
    files = {}
    for path in folder.paths:
        if len(path.parts) > 1 or not is_sql(path) or path in known or not file_number(path.stem):
            continue
        file = folder.migration(path)
        if file.markers in _MARKED_UP and has_statements(file.sql):
            files[path] = replace(file, unread_before_0_4=True)
    return files


def _files_in_numbered_folders(folder: Folder) -> dict[Path, MigrationFile]:
    return {
        path: folder.migration(path, path.parent.name)
        for path in folder.sql_files(depth=2)
        if path.name == "up.sql" and file_number(path.parent.name)
    }


def _files_with_other_extensions(folder: Folder, layout: Layout) -> dict[Path, MigrationFile]:
    """Return the migrations that the layout's tool would run although they are not .sql files."""
    paths = []
    if layout not in _WITHOUT_CODE:
        paths = [path for path in folder.paths if len(path.parts) == 1 and is_code(path) and file_number(path.name)]
    if layout == "goose":
        paths = [path for path in paths if path.suffix == ".go"]
    if layout in ("plain", "golang-migrate"):
        paths += [path for path in folder.paths if _UP_FILE.fullmatch(str(path)) and not is_sql(path)]
    return {path: folder.migration(path) for path in paths}


def _explain_leftovers(
    folder: Folder, leftovers: list[Path], files: dict[Path, MigrationFile], layout: Layout
) -> tuple[list[str], list[str]]:
    """Return the warnings and the refusals for the files that are not run."""
    warnings = []
    refusals = []
    for path in leftovers:
        is_top_level = len(path.parts) == 1
        if not is_sql(path) and (files or is_top_level):
            warnings.append(f"{path} is not run, because it is not a .sql file.")
        elif is_top_level and layout in ("plain", "node-pg-migrate", "sql-migrate"):
            raise bad_source(
                f"The name of {folder.root / path} does not begin with a number. Rename it, as in 001_init.sql."
            )
        elif layout == "Diesel" and path.parts[1:] == ("up.sql",):
            refusals.append(f"{path} is not run, because its folder's name does not begin with a version. Rename it.")
        elif layout != "plain":
            warnings += ignored_by(layout, [path])
        elif not suggests_down(path.parent.name):
            message = (
                f"{path} is not run, because it is in a subfolder. Move it beside the migrations or out of the "
                "directory, or use its folder as the directory."
            )
            if _is_misplaced(path, files):
                refusals.append(message)
            else:
                warnings.append(message)
    return warnings, refusals


def _mark_possible_cascade(file: MigrationFile) -> MigrationFile:
    if file.foreign_keys != "off":
        return file
    return replace(file, may_cascade=_foreign_keys(file, "golang-migrate") != "off")


def _is_misplaced(path: Path, files: dict[Path, MigrationFile]) -> bool:
    """Return whether a file in a subfolder has a version that the migrations lack, so that they are incomplete."""
    version = file_number(path.name) or file_number(path.parent.name)
    if not files:
        return True
    if not version or is_set_aside(path):
        return False
    return all(file_number(file.name) != version for file in files.values())


def _is_down_half(path: Path, numbered: list[Path]) -> bool:
    """Recognise `1_a_down.sql` beside `1_a.sql` or `1_a_up.sql`, but not `1_scale_down.sql` beside `1_users.sql`."""
    if not suggests_down(path.stem):
        return False
    words = [word for word in _WORD_SEPARATOR.split(path.stem) if not suggests_down(word)]
    for sibling in numbered:
        sibling_words = [word for word in _WORD_SEPARATOR.split(sibling.stem) if word not in ("up", "do")]
        if sibling_words == words:
            return True
    return False


def _detect_layout(files: dict[Path, MigrationFile]) -> Layout:
    if files and all(path.name == "up.sql" for path in files):
        return "Diesel"
    if files and all(path.name.endswith(".up.sql") for path in files):
        return "Diesel" if any(re.match(DIESEL_DATE, path.name) for path in files) else "golang-migrate"
    marked = Counter(file.markers for file in files.values() if file.markers)
    return marked.most_common(1)[0][0] if marked else "plain"


def _position(name: str, layout: Layout) -> tuple[tuple[int, ...], str]:
    if layout == "Diesel":
        return (), diesel_version(name)
    if layout == "node-pg-migrate" and (timestamp := _UTC_TIMESTAMP.match(name)):
        # The tool's other files are numbered in epoch milliseconds.
        with contextlib.suppress(ValueError):
            created = datetime.strptime(f"{timestamp[0]}Z", "%Y%m%d%H%M%S%f%z")
            return (round(created.timestamp() * 1000),), name
    return file_number(name), _natural_order(name)


def _natural_order(name: str) -> str:
    """Return a sort key that ignores case and punctuation, and compares numbers by their value."""

    def pad_or_remove(match: re.Match[str]) -> str:
        return match["number"].zfill(20) if match["number"] else ""

    return _NUMBER_OR_PUNCTUATION.sub(pad_or_remove, name.lower())


def _apply_directives(
    folder: Folder, path: Path, file: MigrationFile, layout: Layout, placeholders: Placeholders
) -> MigrationFile:
    file = replace(file, foreign_keys=_foreign_keys(file, layout))
    if file.markers == "goose":  # goose reads lines, so it drops the CR inside strings too.
        return replace_goose(replace(file, up_sql=file.sql.replace("\r\n", "\n")), placeholders)
    if layout == "tern" and _GO_TEMPLATE.search(file.sql):
        return replace(file, refusal="it is a Go template.", next_step=adopt_after("tern"))
    if path.name.endswith("up.sql"):
        metadata = folder.toml(path.with_name(path.name.removesuffix("up.sql") + "metadata.toml"))
        return replace(file, transactional=file.transactional and metadata.get("run_in_transaction") is not False)
    return file


def _foreign_keys(file: MigrationFile, layout: Layout) -> ForeignKeys:
    """These tools leave SQLite's foreign keys off, so replacing a parent row must not delete its children.

    A file that writes no rows keeps them on, which saves the search for orphans. `NAME.up.sql` may also be written for
    sqlx or for Matriarch, which switch them on. There a DELETE cascades, unless the file may put the rows back.
    """
    if layout not in (*_WITHOUT_FOREIGN_KEYS, "golang-migrate"):
        return "on"
    statements = split_statements(file.sql, "sqlite")
    writes = [statement for statement in statements if statement.match(r"(INSERT|REPLACE|UPDATE|DELETE|WITH)\b")]
    if layout != "golang-migrate":
        return "off" if writes else "on"
    deleted: set[str] = set()
    mode: ForeignKeys = "on"
    for statement in writes:
        if match := statement.match(_DELETE):
            deleted.add(parse_name(match["table"], "sqlite")[-1])
        elif match := statement.match(_INSERT):
            if match["verb"].upper().endswith("REPLACE") or parse_name(match["table"], "sqlite")[-1] in deleted:
                return "off"
            mode = "deferred"
    # A plain INSERT replaces rows too if the table says ON CONFLICT REPLACE.
    return "off" if writes and all(statement.match(r"INSERT\b") for statement in writes) else mode


def remove_duplicates(files: dict[Path, MigrationFile]) -> list[str]:
    """Keep one file of each version, the nearest to the root, and return a refusal for each other one."""
    by_version: dict[object, Path] = {}
    refusals = []
    for path in sorted(files, key=lambda path: (files[path].unread_before_0_4, len(path.parts))):
        file = files[path]
        version = diesel_version(file.name) if path.name == "up.sql" else file_number(file.name) or file.name
        first = by_version.setdefault((file.kind, version), path)
        if first != path:
            refusals.append(f"{first} and {path} have the same version. Renumber the newer one, or move it elsewhere.")
            if not file.unread_before_0_4:
                raise bad_source(refusals[-1])
            del files[path]
    return refusals
