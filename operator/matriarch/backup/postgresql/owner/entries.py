"""Attribute each statement of a plain dump to its object, using the comment that pg_dump writes before it. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

_HEADER = re.compile(r"^-- (?:Data for )?Name: (.*); Type: ([A-Z ]+); Schema: (.*); Owner: (.*)$", re.MULTILINE)
_IDENTIFIER = re.compile(r'"(?:[^"]|"")+"|[^\s".,();]+')
_DISPENSABLE = (
    "FK CONSTRAINT",
    "INDEX",
    "VIEW",
    "MATERIALIZED VIEW",
    "RULE",
    "TRIGGER",
    "EVENT TRIGGER",
    "FUNCTION",
    "PROCEDURE",
    "PUBLICATION TABLE",
    "SECURITY LABEL",
)
_NEW_LARGE_OBJECT = re.compile(r"SELECT pg_catalog\.lo_create\('(\d+)'\);")


@dataclass(frozen=True, slots=True)
class DumpEntry:
    name: str = ""
    kind: str = ""  # pg_dump's type, such as TABLE, FK CONSTRAINT or ACL
    schema: str | None = None
    owner: str = ""
    of_schema: bool = False  # The entry is the schema itself, or its privileges or comment.

    @property
    def is_dispensable(self) -> bool:
        """Whether it may be left out with an object that it depends on. It holds no rows and hides none."""
        return self.kind in _DISPENSABLE

    def __str__(self) -> str:
        prefix = f"{self.schema}." if self.schema and not self.of_schema else ""
        return f"{self.kind.lower()} {prefix}{self.name}"


@dataclass(frozen=True, slots=True)
class DumpStatement:
    entry: DumpEntry
    sql: str
    outline: str  # See sql_statements.Statement.
    rows: Iterator[bytes] | None = None  # COPY data, valid until the next statement is read

    @property
    def created_large_object(self) -> int | None:
        match = _NEW_LARGE_OBJECT.fullmatch(self.sql)
        return int(match[1]) if match else None


def identifiers(text: str) -> list[str]:
    """Return the names and keywords in `text`, without their quotes."""
    return [name[1:-1].replace('""', '"') if name[0] == '"' else name for name in _IDENTIFIER.findall(text)]


def read_statements(pieces: Iterable[bytes | memoryview]) -> Iterator[DumpStatement]:
    """Yield the statements of a UTF-8 dump. Raises Corrupt or Refused."""
    statements = Statements(pieces)
    entry = DumpEntry()
    for statement in statements:
        sql = statement.portable().sql.decode()
        outline = statement.outline.decode()
        entry = read_entry(statement.comments.decode()) or entry
        rows = statements.rows() if outline.startswith("COPY ") else None
        yield DumpStatement(entry, sql.strip(), outline, rows)
        for _ in rows or ():
            pass


def read_entry(comments: str, *, strict: bool = True) -> DumpEntry | None:
    """Return the entry that these comments begin, if any. `strict` refuses a name that makes them ambiguous."""
    if not (headers := list(_HEADER.finditer(comments))):
        return None
    header = headers[-1]
    name, kind, schema, owner = header.groups()
    if strict and any(header[0].count(label) > 1 for label in ("; Type: ", "; Schema: ", "; Owner: ")):
        raise Refused(
            f"Cannot tell which schema the object {name!r} belongs to. Restore as a superuser.", reason=Reason.BAD_SPEC
        )
    if kind == "SCHEMA":
        return DumpEntry(name, kind, name, owner, of_schema=True)
    if schema == "-" and kind in ("ACL", "COMMENT", "SECURITY LABEL") and name.startswith("SCHEMA "):
        return DumpEntry(name, kind, identifiers(name)[1], owner, of_schema=True)
    return DumpEntry(name, kind, None if schema == "-" else schema, owner)
