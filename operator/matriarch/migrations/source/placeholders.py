"""Replace Flyway's placeholders and goose's variables. Pure. A file with a missing value is refused."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from matriarch.common.errors import NextStep
from matriarch.migrations.source.comments import tokens
from matriarch.migrations.source.model import MigrationFile

_GOOSE = re.compile(
    r"[$\\]\$"  # an escaped dollar sign
    r"|\$(?P<bare>[A-Za-z_]\w*)"  # $NAME
    r"|\$\{(?P<name>\w+)(?P<operator>:?-|\?)?(?P<rest>[^}]*)\}"  # ${NAME} or ${NAME:-default}
)
_GOOSE_REGION = re.compile(
    r"^--\s*\+goose\s+envsub on\b.*?(?=^--\s*\+goose\s+envsub off\b|\Z)", re.IGNORECASE | re.MULTILINE | re.DOTALL
)


@dataclass(frozen=True, slots=True)
class Placeholders:
    given: Mapping[str, str] = field(repr=False)
    environment: Mapping[str, str] = field(repr=False)


def replace_flyway(file: MigrationFile, values: Mapping[str, str], prefix: str, suffix: str) -> MigrationFile:
    """Replace `${name}`. The keys of `values` are in lower case, because Flyway ignores case."""
    escaped = r"(?<!\$)" if prefix == "${" else ""  # Flyway leaves `$${name}` alone, as in the array `$${admin}$$`.
    pattern = re.compile(rf"{escaped}{re.escape(prefix)}(?P<name>[A-Za-z_][\w.:-]*?){re.escape(suffix)}")
    try:
        return replace(file, up_sql=_substitute(file.sql, pattern, lambda match: values.get(match["name"].lower())))
    except KeyError as missing:
        hint = f"If it is ordinary text, put placeholderReplacement=false into {file.name}.sql.conf."
        return _without_value(file, missing, hint)


def replace_goose(file: MigrationFile, placeholders: Placeholders) -> MigrationFile:
    """Replace the variables between `ENVSUB ON` and `ENVSUB OFF`."""

    def value_of(match: re.Match[str]) -> str | None:
        name = match["bare"] or match["name"]
        operator = match["operator"]
        if name is None:
            return "$"
        if match["rest"] and (operator is None or "$" in match["rest"]):
            raise ValueError(match[0])
        value = placeholders.given.get(name, placeholders.environment.get(name))
        uses_default = (operator == "-" and value is None) or (operator == ":-" and not value)
        return match["rest"] if uses_default else value

    try:
        return replace(file, up_sql=_GOOSE_REGION.sub(lambda part: _substitute(part[0], _GOOSE, value_of), file.sql))
    except KeyError as missing:
        return _without_value(file, missing)
    except ValueError as error:
        return replace(file, refusal=f"the expansion {error} is not supported. Use ${{NAME}} or ${{NAME:-default}}.")


def _substitute(sql: str, pattern: re.Pattern[str], value_of: Callable[[re.Match[str]], str | None]) -> str:
    """Replace the matches outside comments. Raises KeyError for one without a value."""
    if not pattern.search(sql):
        return sql
    comments = [range(start, end) for kind, start, end in tokens(sql) if kind == "comment"]

    def replacement(match: re.Match[str]) -> str:
        value = match[0] if any(match.start() in comment for comment in comments) else value_of(match)
        if value is None:
            raise KeyError(match[0])
        return value

    return pattern.sub(replacement, sql)


def _without_value(file: MigrationFile, missing: KeyError, hint: str = "") -> MigrationFile:
    step = NextStep(command=f"Add --placeholder NAME=VALUE. {hint}", resource=f"Add it to `placeholders`. {hint}")
    return replace(file, refusal=f"{missing.args[0]} has no value.", next_step=step)
