"""Translate index advice into changes to a Prisma schema, since Prisma drops an index that its schema lacks.

The translation starts from a finding's SQL, so it works for both engines. It replaces that SQL: Prisma generates the
same statement, and a deploy fails if the user has already run it.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from matriarch.common.prisma_project import find_project
from matriarch.insights.postgresql.plans import unquote
from matriarch.sql.tokens import NAME

_NAME = rf"(?:{NAME}|\w+)"
_RELATION = rf"(?:(?P<schema>{_NAME})\.)?(?P<name>{_NAME})"
_CREATE = re.compile(
    rf"CREATE INDEX (?:CONCURRENTLY |(?P<index>{_NAME}) )?ON {_RELATION} (?:USING (?P<method>\w+) )?\((?P<keys>.*)"
)
_DROP = re.compile(rf"DROP INDEX (?:CONCURRENTLY )?(?:IF EXISTS )?{_RELATION};")
_KEY = rf"({_NAME})(?: (DESC|(?:{_NAME}\.)?\w+_ops))?"
_PLAIN_KEY_LIST = re.compile(rf"{_KEY}(?:, {_KEY})*\);")
_OPTIONS = {"": "", "DESC": "(sort: Desc)", "jsonb_path_ops": "(ops: JsonbPathOps)"}
_METHODS = {None: "", "gin": ", type: Gin"}
_MAX_NAME_LENGTH = 63

# The parts of a Prisma schema such as:
#
#     model Post {
#       authorId Int @map("author_id")
#       @@index([authorId(sort: Desc)], map: "post_author")
#     }
_STRING_OR_COMMENT = re.compile(r'(?P<string>"(?:[^"\\\n]|\\.)*")|//.*')
_MODEL = re.compile(r"(?ms)^\s*model\s+(?P<name>\w+)\s*\{(?P<body>.*?)^\s*\}")
_FIELD = re.compile(r"(?m)^\s*(?P<name>\w+)[ \t]+(?P<definition>.*)")
_INDEX = re.compile(r"(?P<line>@@index\(.*?\[(?P<fields>.*?)\].*\))")
_INDEX_FIELD = re.compile(r"(\w+)(?:\(.*?\))?")
_INDEX_NAME = re.compile(r'\b(?:map|name):\s*"(.*?)"')


@dataclass(frozen=True, slots=True)
class PrismaModel:
    name: str
    schema: str | None
    table: str
    fields: dict[str, str]  # by column
    indexes: dict[str, str]  # the `@@index` lines, by the name of the index


def project_models(start: Path) -> list[PrismaModel]:
    """Return the models of the Prisma project around `start`, if there is one."""
    if (project := find_project(start)) is None:
        return []
    models = []
    for pattern in ("*.prisma", "*/*.prisma", "*/*/*.prisma"):
        for path in sorted(project.schema_folder.glob(pattern)):
            with suppress(OSError):
                models += parse_models(path.read_text("utf-8-sig", errors="replace"))
    return models


def parse_models(schema: str) -> list[PrismaModel]:
    without_comments = _STRING_OR_COMMENT.sub(r"\g<string>", schema)
    return [_parse_model(name, body) for name, body in _MODEL.findall(without_comments)]


def schema_change(sql: str, models: Sequence[PrismaModel]) -> str | None:
    """Describe the change to the schema that replaces `sql`. Return None if Prisma cannot generate the statement."""
    if (statement := _CREATE.search(sql) or _DROP.fullmatch(sql)) is None:
        return None
    schema = unquote(statement["schema"] or "")
    name = unquote(statement["name"])
    for model in models:
        if model.schema not in (None, schema):
            continue
        if statement.re is _DROP and name in model.indexes:
            return f"Remove from model {model.name}: {model.indexes[name]}"
        if statement.re is _CREATE and name == model.table and (line := _index_line(model, statement)):
            change = f"Add to model {model.name}: {line}"
            extension = sql[: statement.start()].strip()
            return f"{change}, after a migration with {extension}" if extension else change
    return None


def _index_line(model: PrismaModel, statement: re.Match[str]) -> str | None:
    """Return None for an expression, a predicate, an order of NULLs, or a column that the model lacks."""
    if statement["method"] not in _METHODS or not _PLAIN_KEY_LIST.fullmatch(statement["keys"]):
        return None
    columns = []
    fields = []
    for column, qualified_option in re.findall(_KEY, statement["keys"]):
        if (field := model.fields.get(unquote(column))) is None:
            return None
        option = qualified_option.rpartition(".")[2]
        columns.append(unquote(column))
        fields.append(field + _OPTIONS.get(option, f'(ops: raw("{option}"))'))
    default_name = _default_index_name(model.table, columns)
    name = unquote(statement["index"]) if statement["index"] else _unused_name(default_name, model)
    mapping = "" if name == default_name else f', map: "{name}"'
    return f"@@index([{', '.join(fields)}]{_METHODS[statement['method']]}{mapping})"


def _unused_name(default_name: str, model: PrismaModel) -> str:
    """Prisma gives the same default name to indexes that differ only in their method or order."""
    numbered = (f"{default_name[: _MAX_NAME_LENGTH - 2]}{number}" for number in itertools.count(2))
    return next(name for name in itertools.chain([default_name], numbered) if name not in model.indexes)


def _parse_model(name: str, body: str) -> PrismaModel:
    table = _argument("@@map", body) or name
    columns = {field: _argument("@map", definition) or field for field, definition in _FIELD.findall(body)}
    indexes = {}
    for line, field_list in _INDEX.findall(body):
        if explicit_name := _INDEX_NAME.search(line):
            indexes[explicit_name[1]] = line
        else:
            keys = [columns.get(field, field) for field in _INDEX_FIELD.findall(field_list)]
            indexes[_default_index_name(table, keys)] = line
    fields = {column: field for field, column in columns.items()}
    return PrismaModel(name, _argument("@@schema", body), table, fields, indexes)


def _default_index_name(table: str, columns: Sequence[str]) -> str:
    stem = "_".join([table, *columns])
    return stem[: _MAX_NAME_LENGTH - len("_idx")] + "_idx"


def _argument(attribute: str, text: str) -> str | None:
    match = re.search(rf'{attribute}\(\s*(?:name:\s*)?"(.*?)"', text)
    return match[1] if match else None
