"""Build SQL that gives the rows of a difference the columns of the live table. Pure.

The expressions read `r.old` and `r.new`, which have the columns of their time, and the live row `l`. A column that must
not be reverted gets the same value in both rows, so the plan sees no change in it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from matriarch.undo.catalog import Column, InitialValue, Relation


@dataclass(frozen=True, slots=True)
class RowShape:
    root: Relation
    columns: list[Column]  # of the live table
    fields: dict[str, list[str]]  # of `old` and of `new`
    reverted: Collection[str]  # in updated rows

    def type_of(self, version: str) -> str:
        return f"pg_temp.undo_{version}_{self.root.oid}"

    def create_types(self) -> str:
        """Parsing a row rejects a value that is too long for its column, whereas a cast would cut it."""
        definitions = {column.name: f"{column.name} {column.type}" for column in self.columns}
        statements = []
        for version, names in self.fields.items():
            columns = ", ".join(definitions[name] for name in names)
            statements.append(f"CREATE TABLE {self.type_of(version)} ({columns}) ON COMMIT DROP")
        return ";".join(statements)

    def deleted(self, initial: Mapping[str, InitialValue]) -> str:
        """Return a deleted row. Columns that were added since get their initial values."""
        old_columns = self.fields["old"]
        return self._row(f"(r.old).{c.name}" if c.name in old_columns else initial[c.name].sql for c in self.columns)

    def inserted(self, initial: Mapping[str, InitialValue]) -> str:
        return self._row(self._new(column.name, initial, notices_edit=True) for column in self.columns)

    def updated(self, initial: Mapping[str, InitialValue]) -> tuple[str, str]:
        """Return an updated row before and after the change."""
        new = {c.name: self._new(c.name, initial, notices_edit=c.name in self.reverted) for c in self.columns}
        old = (f"(r.old).{name}" if name in self.reverted else value for name, value in new.items())
        return self._row(old), self._row(new.values())

    def _new(self, name: str, initial: Mapping[str, InitialValue], *, notices_edit: bool) -> str:
        if name in self.fields["new"]:
            return f"(r.new).{name}"
        live = f"(l.live).{name}"
        initial_value = initial[name]
        if not notices_edit:
            return live
        # The transaction that added the column may have filled it, for example with a volatile default.
        may_be_null = not initial_value.is_exact
        is_unedited = f"l.at IS NULL OR l.writer = '{initial_value.xid}' OR {may_be_null} AND num_nulls({live}) = 1"
        return f"CASE WHEN {is_unedited} THEN {live} ELSE {initial_value.sql} END"

    def _row(self, values: Iterable[str]) -> str:
        stored = [f"{value} AS {c.name}" for c, value in zip(self.columns, values, strict=True) if not c.generated]
        return with_generated(self.root, self.columns, ", ".join(stored))


def with_generated(root: Relation, columns: list[Column], stored: str) -> str:
    """Return a row of the table, given a select list of its stored columns."""
    values = ", ".join(f"({c.generated})::{c.type}" if c.generated else f"stored.{c.name}" for c in columns)
    return f"(SELECT ROW({values})::{root.name} FROM (SELECT {stored}) stored)"  # noqa: S608 - quoted by PostgreSQL
