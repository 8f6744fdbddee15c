"""Read the definition of a SQLite table: its columns, keys, indexes and constraints."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import groupby, pairwise

from matriarch.move.schema.tokens import find_words, parenthesized, tokenize, unquote
from matriarch.move.source import Source, SourceTable


@dataclass(frozen=True, slots=True)
class ColumnDefinition:
    not_null: bool = False
    default: str | None = None
    collation: str = "BINARY"


@dataclass(frozen=True, slots=True)
class IndexTerm:
    column: str | None
    expression: list[str]  # tokens, if the term is not a column
    descending: bool
    collation: str


@dataclass(frozen=True, slots=True)
class IndexDefinition:
    name: str
    origin: str  # "pk", "u" for a UNIQUE constraint, or "c" for CREATE INDEX
    unique: bool
    terms: list[IndexTerm]
    condition: list[str]  # tokens


@dataclass(frozen=True, slots=True)
class ForeignKeyDefinition:
    columns: tuple[str, ...]
    parent: str
    parent_columns: tuple[str, ...]  # empty for the parent's primary key
    on_update: str
    on_delete: str
    deferred: bool


@dataclass(frozen=True, slots=True)
class CheckDefinition:
    name: str | None
    expression: list[str]  # tokens


@dataclass(frozen=True, slots=True)
class TableDefinition:
    source: SourceTable
    columns: dict[str, ColumnDefinition]
    primary_key: tuple[str, ...] = ()
    indexes: tuple[IndexDefinition, ...] = ()
    foreign_keys: tuple[ForeignKeyDefinition, ...] = ()
    checks: tuple[CheckDefinition, ...] = ()
    has_conflict_clause: bool = False

    @property
    def rowid_column(self) -> str | None:
        """The column that SQLite numbers by itself. Any other primary key has an index."""
        has_index = any(index.origin == "pk" for index in self.indexes)
        return self.primary_key[0] if self.primary_key and not has_index else None

    def find_column(self, name: str) -> str | None:
        return next((column for column in self.columns if column.lower() == name.lower()), None)


def read_definition(source: Source, table: SourceTable) -> TableDefinition:
    if table.kind == "virtual":
        key = "rowid" if "rowid" in table.generated else table.columns[0]  # of FTS and R*Tree respectively
        primary_key = (key,) if table.declared_types[key] in ("INT", "INTEGER") else ()
        return TableDefinition(table, dict.fromkeys(table.columns, ColumnDefinition()), primary_key)
    tokens = _read_tokens(source, "table", table.name)
    columns = source.query('SELECT name, "notnull", dflt_value, pk FROM pragma_table_xinfo(?) ORDER BY cid', table.name)
    indexes = source.query('SELECT name, origin, "unique" FROM pragma_index_list(?) ORDER BY name', table.name)
    return TableDefinition(
        table,
        columns={
            name: ColumnDefinition(bool(not_null), default, source.collation(table.name, name))
            for name, not_null, default, _ in columns
        },
        primary_key=table.key if any(in_key for *_, in_key in columns) else (),
        indexes=tuple(_read_index(source, name, origin, unique=bool(unique)) for name, origin, unique in indexes),
        foreign_keys=_read_foreign_keys(source, table.name, tokens),
        checks=tuple(_check_at(tokens, position) for position in find_words(tokens, "CHECK (")),
        has_conflict_clause=any(find_words(tokens, f"ON CONFLICT {action}") for action in ("REPLACE", "IGNORE")),
    )


def _read_tokens(source: Source, kind: str, name: str) -> list[str]:
    return tokenize(source.query("SELECT sql FROM sqlite_schema WHERE type = ? AND name = ?", kind, name)[0][0])


def _check_at(tokens: list[str], position: int) -> CheckDefinition:
    name = unquote(tokens[position - 1]) if tokens[position - 2].upper() == "CONSTRAINT" else None
    (expression,), _ = parenthesized(tokens, position + 1)
    return CheckDefinition(name, expression)


def _read_index(source: Source, name: str, origin: str, *, unique: bool) -> IndexDefinition:
    keys = source.query('SELECT name, "desc", upper(coll) FROM pragma_index_xinfo(?) WHERE key ORDER BY seqno', name)
    items: list[list[str]] = [[] for _ in keys]
    condition = []
    if origin == "c":
        tokens = _read_tokens(source, "index", name)
        items, end = parenthesized(tokens, tokens.index("("))
        items = [item[:-1] if item[-1].upper() in ("ASC", "DESC") else item for item in items]
        items = [item[:-2] if _ends_with_collation(item) else item for item in items]  # The pragma reports it.
        condition = tokens[end + 1 :]  # after WHERE
    terms = [
        IndexTerm(column, item, bool(descending), collation)
        for (column, descending, collation), item in zip(keys, items, strict=True)
    ]
    return IndexDefinition(name, origin, unique, terms, condition)


def _ends_with_collation(term: list[str]) -> bool:
    """Whether an index term is a function call with a collation, such as `trim(email) COLLATE NOCASE`."""
    if term[1:2] != ["("]:
        return False
    _, call_end = parenthesized(term, 1)
    return call_end == len(term) - 2 and term[-2].upper() == "COLLATE"


def _read_foreign_keys(source: Source, table: str, tokens: list[str]) -> tuple[ForeignKeyDefinition, ...]:
    # SQLite numbers the keys from the last one in the statement to the first.
    rows = source.query(
        'SELECT id, "table", on_update, on_delete, "from", "to" FROM pragma_foreign_key_list(?) ORDER BY id DESC, seq',
        table,
    )
    clauses = [tokens[start:end] for start, end in pairwise([*find_words(tokens, "REFERENCES"), len(tokens)])]
    keys = []
    rows_by_key = [list(group) for _, group in groupby(rows, lambda row: row[0])]  # one row for each column
    for key_rows, clause in zip(rows_by_key, clauses, strict=True):
        _, parent, on_update, on_delete, _, _ = key_rows[0]
        columns = tuple(column for *_, column, _ in key_rows)
        referenced = tuple(parent_column for *_, parent_column in key_rows)
        deferred = bool(find_words(clause, "INITIALLY DEFERRED")) and not find_words(clause, "NOT DEFERRABLE")
        parent_columns = () if None in referenced else referenced
        keys.append(ForeignKeyDefinition(columns, parent, parent_columns, on_update, on_delete, deferred))
    return tuple(keys)
