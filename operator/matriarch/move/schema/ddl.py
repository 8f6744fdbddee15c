"""Write the PostgreSQL statements for SQLite's table definitions, and report what has no translation. Pure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.move.column_type import INTEGER_BITS, ColumnType
from matriarch.move.findings import Findings, Notice
from matriarch.move.options import Options
from matriarch.move.schema.catalog import ForeignKeyDefinition, IndexDefinition, IndexTerm, TableDefinition
from matriarch.move.schema.expressions import (
    Operand,
    UntranslatableError,
    family,
    translate_condition,
    translate_default,
    translate_expression,
)
from matriarch.move.schema.tokens import display
from matriarch.postgres.sql import quote

_MAX_NAME_BYTES = 63
_SYSTEM_COLUMNS = ("tableoid", "xmin", "cmin", "xmax", "cmax", "ctid")
_AUTOMATIC_NAME = re.compile(r".*_(pkey|seq)\d*")  # PostgreSQL may have used it for an object of a table.
_NAMED_INDEX = re.compile('CREATE (UNIQUE )?INDEX "')

ColumnTypes = Mapping[str, dict[str, ColumnType]]  # by table and column, without skipped columns


@dataclass(frozen=True, slots=True)
class SchemaStatement:
    table: str  # in the source
    sql: str


def write_schema(
    tables: Sequence[TableDefinition], types: ColumnTypes, schema: str, options: Options, findings: Findings
) -> list[SchemaStatement]:
    """Raises Refused (BadSpec) for a table or column whose name PostgreSQL does not allow."""
    writers = {
        table.source.name.lower(): _TableWriter(table, dict(types[table.source.name]), schema, options, findings)
        for table in tables
    }
    references = [reference for writer in writers.values() for reference in writer.references(writers)]
    for _ in references:  # A changed column can be the parent of another key.
        changed = [reference.align_types() for reference in references]
        if not any(changed):
            break
    statements = [SchemaStatement(writer.name, writer.create_table()) for writer in writers.values()]
    used_names = {options.target_name(writer.name) for writer in writers.values()}
    indexes: list[SchemaStatement] = []
    for writer in writers.values():
        indexes += [SchemaStatement(writer.name, sql) for sql in writer.create_indexes(used_names)]
    # Indexes with a name come first, so that PostgreSQL chooses free names for the others.
    statements += sorted(indexes, key=lambda index: not _NAMED_INDEX.match(index.sql))
    return statements + [SchemaStatement(reference.child.name, reference.add_constraint()) for reference in references]


@dataclass(frozen=True, slots=True)
class _TableWriter:
    definition: TableDefinition
    types: dict[str, ColumnType]
    schema: str
    options: Options
    findings: Findings

    @property
    def name(self) -> str:
        return self.definition.source.name

    @property
    def identifier(self) -> str:
        return quote(self.schema, _valid_name(self.options.target_name(self.name), self.name))

    def column_list(self, names: Collection[str]) -> str:
        if any(name not in self.types for name in names):
            raise UntranslatableError("it uses a column that is left out")
        return ", ".join(
            quote(_valid_name(self.options.target_name(self.name, name), f"{self.name}.{name}", _SYSTEM_COLUMNS))
            for name in names
        )

    def _operands(self) -> dict[str, Operand]:
        columns = self.definition.columns
        return {
            name.lower(): Operand(self.column_list([name]), kind, collated=columns[name].collation != "BINARY")
            for name, kind in self.types.items()
        }

    def _report(self, feature: str, column: str | None = None) -> None:
        self.findings.add(Notice.NOT_TRANSLATED, self.name, column, f"not translated: {feature}")

    @contextmanager
    def _skip_if_untranslatable(self, feature: str, column: str | None = None) -> Iterator[None]:
        try:
            yield
        except UntranslatableError as error:
            self._report(f"{feature}; {error}" if error.args else feature, column)

    def create_table(self) -> str:
        lines = [self._column(name) for name in self.types]
        if self.definition.primary_key:
            with self._skip_if_untranslatable("the primary key"):
                lines.append(f"PRIMARY KEY ({self.column_list(self.definition.primary_key)})")
        names: set[str] = set()
        for check in sorted(self.definition.checks, key=lambda check: check.name is None):
            with self._skip_if_untranslatable(f"CHECK ({display(check.expression)})"):
                condition = translate_condition(check.expression, self._operands())
                name = self._free_name(check.name, names)
                prefix = f"CONSTRAINT {name}" if name else ""
                lines.append(f"{prefix}CHECK ({condition})")
        if self.definition.has_conflict_clause:
            self._report("ON CONFLICT; a conflict is an error unless the INSERT has such a clause")
        if self.definition.source.kind == "virtual":
            self._report("the virtual table's index; its rows move into an ordinary table")
        return f"CREATE TABLE {self.identifier} (\n    " + ",\n    ".join(lines) + "\n)"

    def _column(self, name: str) -> str:
        column = self.definition.columns[name]
        kind = self.types[name]
        source = self.definition.source
        parts = [self.column_list([name]), kind.sql]
        if name == self.definition.rowid_column and kind.name in INTEGER_BITS:
            parts.append("GENERATED BY DEFAULT AS IDENTITY")
        elif column.default is not None:
            with self._skip_if_untranslatable(f"DEFAULT {column.default}", name):
                parts.append(f"DEFAULT {translate_default(column.default, kind)}")
        if name in source.generated and source.kind == "table":
            self._report("the generation expression; the current values move into an ordinary column", name)
        elif column.not_null:
            parts.append("NOT NULL")
        if column.collation != "BINARY":
            self._report(f"COLLATE {column.collation}; queries compare the text exactly", name)
        return " ".join(parts)

    def _free_name(self, name: str | None, used_names: set[str]) -> str:
        """Reserve the name and return it with a space, or return nothing to let PostgreSQL choose one."""
        name = self.options.styled(name or "")
        if not 0 < len(name.encode()) <= _MAX_NAME_BYTES or name in used_names or _AUTOMATIC_NAME.fullmatch(name):
            return ""
        used_names.add(name)
        return f"{quote(name)} "

    def create_indexes(self, used_names: set[str]) -> list[str]:
        statements: list[str] = []
        for index in self.definition.indexes:
            kind = "unique index" if index.unique else "index"
            with self._skip_if_untranslatable(f"{kind} {index.name}"):
                statements.extend(self._create_index(index, used_names))
        return statements

    def _create_index(self, index: IndexDefinition, used_names: set[str]) -> Iterator[str]:
        from_constraint = index.origin == "u"
        from_create_index = index.origin == "c"
        collated = index.unique and any(term.collation != "BINARY" for term in index.terms)
        # Foreign keys and ON CONFLICT need the plain key even if a collation makes the index stricter.
        key = _unique_key(index)
        if key and (from_constraint or (collated and from_create_index)):
            yield f"ALTER TABLE {self.identifier} ADD UNIQUE ({self.column_list(dict.fromkeys(key))})"
        if from_create_index or collated:
            terms = ", ".join(self._index_term(term, unique=index.unique) for term in index.terms)
            where = f" WHERE {translate_condition(index.condition, self._operands())}" if index.condition else ""
            name = self._free_name(index.name if from_create_index else None, used_names)
            create = "CREATE UNIQUE INDEX" if index.unique else "CREATE INDEX"
            yield f"{create} {name}ON {self.identifier} ({terms}){where}"

    def _index_term(self, term: IndexTerm, *, unique: bool) -> str:
        if term.column is None:
            operand = translate_expression(term.expression, self._operands())
            sql = f"({operand.sql})"
            kind = operand.type
        else:
            sql = self.column_list([term.column])
            kind = self.types[term.column]
        if kind.name == "json":
            raise UntranslatableError("json cannot be indexed")
        if unique and term.collation != "BINARY" and family(kind) == "text":
            normalized = {"NOCASE": f'lower({sql} COLLATE "C")', "RTRIM": f"rtrim({sql})"}
            if term.collation not in normalized:
                raise UntranslatableError(f"it uses the collation {term.collation}")
            sql = normalized[term.collation]
        return f"{sql} DESC" if term.descending else sql

    def references(self, writers: Mapping[str, _TableWriter]) -> list[_Reference]:
        references = []
        for key in self.definition.foreign_keys:
            with self._skip_if_untranslatable(f"the foreign key to {key.parent}", ",".join(key.columns)):
                references.append(self._reference(key, writers.get(key.parent.lower())))
        return references

    def _reference(self, key: ForeignKeyDefinition, parent: _TableWriter | None) -> _Reference:
        if parent is None:
            raise UntranslatableError("the move does not create that table")
        definition = parent.definition
        columns = tuple(definition.find_column(name) or name for name in key.parent_columns) or definition.primary_key
        unique_keys = [definition.primary_key, *map(_unique_key, definition.indexes)]
        if len(columns) != len(key.columns) or sorted(columns) not in map(sorted, unique_keys):
            raise UntranslatableError("the referenced columns are not a unique key")
        if not (self.types.keys() >= set(key.columns) and parent.types.keys() >= set(columns)):
            raise UntranslatableError("it uses a column that is left out")
        return _Reference(self, parent, replace(key, parent_columns=columns))


@dataclass(frozen=True, slots=True)
class _Reference:
    child: _TableWriter
    parent: _TableWriter
    key: ForeignKeyDefinition

    def align_types(self) -> bool:
        """Give columns their parent's type where PostgreSQL needs that, and return whether any changed."""
        child = self.child
        changed = False
        for name, parent_name in zip(self.key.columns, self.key.parent_columns, strict=True):
            kind = self.parent.types[parent_name]
            names = {child.types[name].name, kind.name}
            if len(names) > 1 and names not in ({"int4", "int8"}, {"text", "varchar"}):
                child.types[name] = kind
                changed = True
                message = f"created as {kind.sql}, like {self.parent.name}.{parent_name}, which it references"
                child.findings.add(Notice.TYPE_CHANGED, child.name, name, message)
        return changed

    def add_constraint(self) -> str:
        key = self.key
        statement = (
            f"ALTER TABLE {self.child.identifier} ADD FOREIGN KEY ({self.child.column_list(key.columns)}) "
            f"REFERENCES {self.parent.identifier} ({self.parent.column_list(key.parent_columns)})"
        )
        if key.on_update != "NO ACTION":
            statement += f" ON UPDATE {key.on_update}"
        if key.on_delete != "NO ACTION":
            statement += f" ON DELETE {key.on_delete}"
        if key.deferred:
            statement += " DEFERRABLE INITIALLY DEFERRED"
        return statement


def _unique_key(index: IndexDefinition) -> tuple[str, ...]:
    columns = tuple(term.column for term in index.terms if term.column is not None)
    return columns if index.unique and not index.condition and len(columns) == len(index.terms) else ()


def _valid_name(name: str, place: str, reserved: Collection[str] = ()) -> str:
    if name in reserved or not 0 < len(name.encode()) <= _MAX_NAME_BYTES:
        rule = f"reserves the name {name}" if name in reserved else f"allows names of 1 to {_MAX_NAME_BYTES} bytes"
        message = f"PostgreSQL {rule}. Choose another name with --rename {shlex.quote(place + '=NAME')}."
        raise Refused(message, reason=Reason.BAD_SPEC)
    return name
