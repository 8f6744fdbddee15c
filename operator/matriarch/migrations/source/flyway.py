"""Read a Flyway location: versioned, baseline and repeatable migrations and callbacks, in all subfolders."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from matriarch.migrations.source.folder import Folder, ignored_by
from matriarch.migrations.source.model import Kind, MigrationFile, MigrationSource
from matriarch.migrations.source.names import file_number, is_code, is_down, is_set_aside, is_sql
from matriarch.migrations.source.numbered import remove_duplicates
from matriarch.migrations.source.placeholders import Placeholders, replace_flyway
from matriarch.migrations.statements import split_statements

_VERSION = r"\d+([._]\d+)*(__|$)"
VERSIONED = re.compile(f"V{_VERSION}")
_UNDO = re.compile(f"U{_VERSION}")
_TYPICAL_PREFIX = re.compile(r"([VB]\d[\d._]*|R)__")  # V1.2__, B3__ or R__
# Each prefix or callback has a kind, and a phase that gives its place in a deploy.
_PHASES: tuple[tuple[str, Kind, int], ...] = (
    (r"beforeMigrate(__|$)", "before", 0),
    (VERSIONED.pattern, "versioned", 1),
    (r"B\d+([._]\d+)*__", "baseline", 1),
    (r"R__", "repeatable", 2),
    (r"afterMigrateApplied(__|$)", "after", 3),
    (r"afterMigrate(__|$)", "after", 4),
)
_EACH_MIGRATE_CALLBACK = re.compile(r"(before|after)EachMigrate(__|$)")
_OTHER_CALLBACK = re.compile(
    r"((before|after)(EachMigrate(Statement)?|Validate|Connect)|beforeRepeatables|afterVersioned|beforeCreateSchema"
    r"|createSchema|afterMigrateOperationFinish)(__|$)"
)
_ERROR_CALLBACK = re.compile(r"after[A-Za-z]+Error(__|$)")
_SETTING = re.compile(r"^[ \t]*(?:flyway\.)?([\w.:-]+)[ \t]*=[ \t]*(.*)$", re.MULTILINE)


def matches(folder: Folder) -> bool:
    numbered = any(file_number(path.stem) for path in folder.sql_files())
    paths = folder.sql_files() if numbered else filter(is_sql, folder.paths)
    return any(_TYPICAL_PREFIX.match(path.stem) for path in paths)


def read(folder: Folder, placeholders: Placeholders) -> MigrationSource:
    settings = _read_settings(folder, Path("flyway.conf")) | _given_settings(placeholders)
    files: dict[Path, MigrationFile] = {}
    callbacks: list[MigrationFile] = []
    warnings: list[str] = []
    refusals: list[str] = []
    scripts = [path for path in folder.paths if (is_sql(path) or is_code(path)) and not is_down(path)]
    for path in scripts:
        is_top_sql = len(path.parts) == 1 and is_sql(path)
        if _phase(path.stem) or (is_top_sql and file_number(path.stem)):
            files[path] = _read_script(folder, path, settings)
        elif is_top_sql and _EACH_MIGRATE_CALLBACK.match(path.stem):
            callbacks.append(_read_script(folder, path, settings))
        elif _OTHER_CALLBACK.match(path.stem):
            refusals.append(
                f"The callback {path} is not run. Move its statements to beforeMigrate.sql, beforeEachMigrate.sql, "
                "afterEachMigrate.sql or afterMigrate.sql, directly in the migrations directory."
            )
        elif _ERROR_CALLBACK.match(path.stem):
            warnings.append(f"The callback {path} is not run, even if a migration fails.")
        elif is_sql(path) and not _UNDO.match(path.stem):
            warnings += ignored_by("Flyway's migrate command", [path])
    warnings += ignored_by("Flyway", folder.leftovers(scripts))
    for path, in_location in _java_migrations(folder.root.resolve()):
        if in_location:
            files[path] = folder.migration(path)
        else:
            warnings.append(f"{path} is not run. If it is in one of Flyway's locations, deploy with Flyway instead.")
    versions = {file_number(path.stem) for path in files if len(path.parts) == 1} - {()}
    for path in [path for path in files if is_set_aside(path) and file_number(path.stem) in versions]:
        if VERSIONED.match(path.stem):
            warnings.append(f"{path} is not run, because a migration outside its folder has the same version.")
            del files[path]
    refusals += remove_duplicates(files)
    ordered = tuple(_add_callbacks(file, callbacks) for file in sorted(files.values(), key=_position))
    return MigrationSource("sql", ordered, None, "Flyway", tuple(warnings), tuple(refusals))


def _phase(name: str) -> tuple[Kind, int] | None:
    return next(((kind, phase) for pattern, kind, phase in _PHASES if re.match(pattern, name)), None)


def _position(file: MigrationFile) -> tuple[int, tuple[int, ...], bool, str]:
    _, phase = _phase(file.name) or ("versioned", 1)
    return phase, file_number(file.name), file.kind == "baseline", file.name.replace("_", " ")


def _read_settings(folder: Folder, path: Path) -> dict[str, str]:
    text = folder.text(path).removeprefix("\ufeff") if (folder.root / path).is_file() else ""
    return {key.lower(): value for key, value in _SETTING.findall(text.replace("\r", "\n"))}


def _given_settings(placeholders: Placeholders) -> dict[str, str]:
    prefix = "FLYWAY_PLACEHOLDERS_"
    environment = placeholders.environment
    values = [(name.removeprefix(prefix), value) for name, value in environment.items() if name.startswith(prefix)]
    settings = {f"placeholders.{name.lower()}": value for name, value in (*values, *placeholders.given.items())}
    for name in ("replacement", "prefix", "suffix"):
        if value := environment.get(f"FLYWAY_PLACEHOLDER_{name.upper()}"):
            settings[f"placeholder{name}"] = value
    return settings


def _read_script(folder: Folder, path: Path, defaults: dict[str, str]) -> MigrationFile:
    file = folder.migration(path)
    if not is_sql(path):
        return file
    settings = defaults | _read_settings(folder, path.with_name(f"{path.name}.conf"))

    def switch(name: str) -> str:
        return settings.get(name.lower(), "true").strip().lower()

    kind, _ = _phase(path.stem) or ("versioned", 1)
    file = replace(file, kind=kind, transactional=file.transactional and switch("executeInTransaction") != "false")
    if switch("placeholderReplacement") != "false":
        file = _replace_placeholders(file, path, settings)
    if switch("shouldExecute") == "false":
        return replace(file, ignored="shouldExecute is false")
    for name in ("shouldExecute", "executeInTransaction", "placeholderReplacement"):
        if switch(name) not in ("true", "false"):
            return replace(file, refusal=f"its setting {name} is `{switch(name)}`. Set it to true or false.")
    if kind == "before" and any(
        statement.match(r"(SET|PRAGMA|CREATE TEMP\w*|SELECT .*set_config)\b")
        for statement in split_statements(file.sql, "postgresql")
    ):
        return replace(file, refusal="its session state would end with the file. Move that to beforeEachMigrate.sql.")
    return file


def _replace_placeholders(file: MigrationFile, path: Path, settings: dict[str, str]) -> MigrationFile:
    prefix = "placeholders."
    values = {"flyway:filename": path.name, "flyway:timestamp": f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S}"}
    values |= {name.removeprefix(prefix): value for name, value in settings.items() if name.startswith(prefix)}
    start = settings.get("placeholderprefix", "").strip()
    end = settings.get("placeholdersuffix", "").strip()
    replaced = replace_flyway(file, values, start or "${", end or "}")
    if file.kind != "repeatable":
        return replaced
    if "${flyway:timestamp}" in file.text:  # Flyway's idiom for a file that runs in every deploy
        return replace(replaced, kind="after")
    # A repeatable migration also runs again when the value of a placeholder changes.
    return replaced if replaced.sql == file.sql else replace(replaced, text=replaced.sql)


def _add_callbacks(file: MigrationFile, callbacks: Sequence[MigrationFile]) -> MigrationFile:
    """Run beforeEachMigrate and afterEachMigrate in the session and the transaction of the migration."""
    if not callbacks or file.name.startswith(("before", "after")):
        return file
    active = [callback for callback in callbacks if not callback.ignored]
    before = [callback.sql for callback in active if callback.name.startswith("before")]
    after = [callback.sql for callback in active if callback.name.startswith("after")]
    refused = next((callback for callback in active if callback.refusal), None)
    if refused is not None and not file.refusal:
        file = replace(file, refusal=f"in {refused.name}, {refused.refusal}", next_step=refused.next_step)
    return replace(file, up_sql="\n;".join([*before, file.sql, *after]))


def _java_migrations(location: Path) -> Iterator[tuple[Path, bool]]:
    """Yield the classes that Maven and Gradle keep apart from the SQL, and whether each is in the same location."""
    resources = next((parent for parent in location.parents if parent.match("src/*/resources")), None)
    if resources is None:
        return
    for sources in map(resources.with_name, ("java", "kotlin", "scala", "groovy")):
        for path in sorted(sources.rglob("[VR]*__*")):
            if is_code(path) and _phase(path.stem):
                yield path, path.is_relative_to(sources / location.relative_to(resources))
