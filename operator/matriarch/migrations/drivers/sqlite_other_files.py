"""Keep a rehearsal on SQLite away from the other files that its statements name."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path

import apsw

from matriarch.migrations.statements import Statement
from matriarch.sql.sqlite.reading import read_database

_NAMES_FILE = r"ATTACH\b|VACUUM\b.*\bINTO\b"
_FILE_EXPRESSION = re.compile(
    r"(?is)ATTACH\b(?:\s*DATABASE\b)?(?P<attached>.+)\bAS\b|VACUUM\b.*?\bINTO\b(?P<written>.+)"
)
_NO_FILE = ("", ":memory:")


class OtherFiles:
    """Gives each file of an `ATTACH` or a `VACUUM INTO` a stand-in beside the temporary copy."""

    def __init__(self, copy: Path) -> None:
        self._copy = copy
        self._stand_ins: dict[Path, Path] = {}

    def redirect(self, connection: apsw.Connection, statement: Statement) -> str:
        """Return the statement's text, with the stand-in in place of the file. Raises MatriarchError."""
        text = statement.text
        match = _FILE_EXPRESSION.match(text) if statement.match(_NAMES_FILE) else None
        if match is None:
            return text
        part = "attached" if match["attached"] else "written"
        name = connection.execute(f"SELECT {match[part]}").get
        if name is None or name in _NO_FILE:
            return text
        stand_in = apsw.format_sql_value(str(self._stand_in(Path(str(name)).resolve())))
        return f"{text[: match.start(part)]} {stand_in} {text[match.end(part) :]}"

    def _stand_in(self, real: Path) -> Path:
        if real not in self._stand_ins:
            stand_in = self._copy.with_name(f"{self._copy.name}-other-{len(self._stand_ins)}")
            if real.is_file():
                with contextlib.closing(apsw.Connection(str(stand_in))) as target:
                    copy_database(real, target)
            self._stand_ins[real] = stand_in
        return self._stand_ins[real]


def copy_database(real: Path, target: apsw.Connection) -> None:
    """Copy one committed state, and change none of the real files. Raises MatriarchError."""

    def copy_from(source: apsw.Connection) -> None:
        with target.backup("main", source, "main") as copying:
            copying.step()

    read_database(real, copy_from)
