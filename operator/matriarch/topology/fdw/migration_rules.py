"""Decide where a statement of a migration runs, and which changes of sharded tables are refused. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence

from matriarch.jobs.topology_spec import Table
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Statement, parse_name
from matriarch.sql.tokens import tokenize
from matriarch.topology.fdw.ddl import Conversions, Templates
from matriarch.topology.fdw.templates import Column, Template

SHARED = r"(CREATE|ALTER|DROP) (TYPE|DOMAIN|SCHEMA|EXTENSION|COLLATION)\b"
"""Statements that run on every member, because the columns of sharded tables can depend on their objects."""

_STRUCTURE = (
    r"(CREATE (UNLOGGED )?TABLE(?!.*\bAS\b)|(ALTER|DROP) (TABLE|INDEX)|CREATE (UNIQUE )?INDEX"
    r"|COMMENT ON (INDEX|CONSTRAINT))\b"
)
_ALTER_TABLE = rf"ALTER TABLE (?:IF EXISTS )?(?:ONLY )?({QUALIFIED}) "
_FOR_ROUTER = (
    rf"{_ALTER_TABLE}((ENABLE|DISABLE|(NO )?FORCE) ROW LEVEL SECURITY|(ENABLE|DISABLE) TRIGGER {IDENTIFIER}"
    rf"|OWNER TO {IDENTIFIER}|ALTER (COLUMN )?{IDENTIFIER} RESTART[^,]*)$"
)
_ALTER_COLUMN = rf"\bALTER (?:COLUMN )?({IDENTIFIER}) "
_DEFAULT_CHANGE = rf"{_ALTER_COLUMN}(?:SET|DROP) DEFAULT"
_TYPE_CHANGE_WITH_USING = rf"{_ALTER_TABLE}.*?{_ALTER_COLUMN}(?:SET DATA )?TYPE\b.*\bUSING\b"
_VALIDATED_FOREIGN_KEY = (
    rf"{_ALTER_TABLE}ADD (?:CONSTRAINT {IDENTIFIER} )?FOREIGN KEY.*?\bREFERENCES ({QUALIFIED})(?!.* NOT VALID\b)"
)
_QUOTED_NAME = re.compile(r'"[^"]*"')
_INNERMOST_BRACKETS = re.compile(r"\([^()]*\)|\[[^\[\]]*\]")


class UnsupportedError(Exception):
    """The engine cannot apply a statement."""

    advice = (
        ". Leave this migration as it is: make the change by other statements in a new one, and record this one with "
        "the annotation matriarch.dev/resolve=applied/NAME"
    )


class SpecChangeNeededError(UnsupportedError):
    advice = ""  # The message has it.


class CannotResumeError(UnsupportedError):
    advice = ""

    def __init__(self, shard: str) -> None:
        super().__init__(
            f"Shard {shard} has committed a migration that the coordinator has not, and it cannot be completed. "
            "Restore the backup from before that migration"
        )


def mentioned(statement: Statement, templates: Templates) -> list[Template]:
    """Return the tables whose name, or the name of one of whose indexes, appears in the statement."""
    names = set(parse_name(statement.code.replace("[", " "), "postgresql"))

    def is_mentioned(table: Template) -> bool:
        return table.name in names or any(constraint.name in names for constraint in table.constraints)

    return [table for table in templates.values() if is_mentioned(table)]


def changes_structure(statement: Statement) -> bool:
    """Return whether the statement must find the templates under the sharded tables' names, instead of the routers."""
    is_structural = re.match(_STRUCTURE, _outside_parentheses(statement), re.IGNORECASE) is not None
    return is_structural and not statement.match(_FOR_ROUTER)


def _outside_parentheses(statement: Statement) -> str:
    code = _QUOTED_NAME.sub("name", statement.code)
    count = 1
    while count:
        code, count = _INNERMOST_BRACKETS.subn(" ", code)
    return code


def conversions(statement: Statement, tables: Collection[str]) -> Conversions:
    """Return the USING expression of a type change, which the catalog does not record."""
    match = statement.match(_TYPE_CHANGE_WITH_USING)
    if match is None or (table := parse_name(match[1], "postgresql")[-1]) not in tables:
        return {}
    if "," in _outside_parentheses(statement):
        raise UnsupportedError("On a sharded table, a type change with USING needs an ALTER TABLE of its own")
    texts = [token.text for token in tokenize(statement.text)]
    start = [text.upper() for text in texts].index("USING") + 1
    return {(table, parse_name(match[2], "postgresql")[0]): "".join(texts[start:])}


def added_foreign_key(statement: Statement) -> tuple[str, str] | None:
    """Return the altered and the referenced table, if the statement only adds a foreign key and validates it."""
    match = statement.match(_VALIDATED_FOREIGN_KEY)
    return (match[1], match[2]) if match and "," not in _outside_parentheses(statement) else None


def table_refusals(table: Template) -> Iterator[str]:
    key = next((column for column in table.columns if column.name == table.key), None)
    if key is None:
        names = ", ".join(column.name for column in table.columns)
        yield f"Sharded table {table.name} lacks its shard key {table.key}. Its columns are {names}"
    elif key.is_enum or key.generated:
        yield f"The shard key {table.key} of table {table.name} cannot be an enum or a generated column"
    if not table.is_plain:
        yield (
            f"Sharded table {table.name} cannot be unlogged, partitioned or inherited, or have a replica identity or "
            "options for storage and statistics"
        )


def new_unenforced(
    before: Templates, after: Templates, declared: Sequence[Table], unsharded: Collection[int]
) -> Iterator[str]:
    """Yield a message for each new constraint that the spec must accept. Keys to `unsharded` are judged later."""
    existing = {constraint.id for table in before.values() for constraint in table.constraints}
    accepted = {table.name for table in declared if table.unenforced}
    for name in sorted(after.keys() - accepted):
        for constraint in after[name].constraints:
            if not constraint.enforced and constraint.id not in existing and constraint.references not in unsharded:
                yield unenforced_message(constraint.name, name)


def refusals(statement: Statement, before: Templates, after: Templates) -> Iterator[str]:
    """Yield the reasons why the statement's effect on the templates cannot be applied to the shards."""
    defaults = re.findall(_DEFAULT_CHANGE, statement.code, re.IGNORECASE)
    for name, table in after.items():
        previous = before[name]
        if table == previous:
            continue
        key = next((column for column in table.columns if column.name == table.key), None)
        yield from table_refusals(table)
        old = {column.number: column for column in previous.columns}
        if key is not None and _changes_name_or_type(old.get(key.number), key):
            yield f"The shard key {table.key} of table {name} cannot change"
        for column in table.columns:
            if _changes_generation(old.get(column.number), column):
                yield f"Sharded table {name} cannot gain an identity column, or change how {column.name} is generated"
            if column.number not in old and column.name in parse_name(" ".join(defaults), "postgresql"):
                yield f"One statement cannot add column {column.name} to sharded table {name} and change its default"


def _changes_name_or_type(old: Column | None, new: Column) -> bool:
    return old is None or (old.name, old.type) != (new.name, new.type)


def _changes_generation(old: Column | None, new: Column) -> bool:
    if old is None:
        return new.identity != ""
    if new.identity != old.identity:
        return True
    return old.generated and (not new.generated or new.default != old.default)


def unenforced_message(constraints: str, table: str) -> str:
    return f"Shards cannot enforce {constraints}: accept that with `unenforced: true` for table {table} in the spec"
