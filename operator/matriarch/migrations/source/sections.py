"""Extract the up section and the directives of a migration file. Pure.

Down sections are replaced by empty lines, so that errors have the line numbers of the file.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from matriarch.common.text_limits import MAX_ECHOED_INPUT
from matriarch.migrations.source.comments import Comment, find_comments, has_statements, line_at, normalize
from matriarch.migrations.source.dividers import POINTS_TO_FILE, find_unknown_divider
from matriarch.migrations.source.model import Layout, MigrationFile

_NEVER = r"(?!)"


@dataclass(frozen=True, slots=True)
class _Notation:
    """A tool's markers, as patterns for the start of a comment."""

    tool: Layout
    up: str
    down: str
    no_transaction: str = _NEVER
    statement_end: str = _NEVER
    needs_up: bool = True  # False: the file starts in its up section
    is_prose: bool = False  # the markers are ordinary words, so they count only as a pair


_NOTATIONS = (
    _Notation(
        "goose",
        up=r"--\s*\+goose\s+up\b",
        down=r"--\s*\+goose\s+down\b",
        no_transaction=r"--\s*\+goose\s+no transaction",
        statement_end=r"--\s*\+goose\s+statementend",
    ),
    _Notation(
        "dbmate",
        up=r"--\s*migrate:up\b",
        down=r"--\s*migrate:down\b",
        no_transaction=r"--\s*migrate:up\b.*\stransaction:false\b",
    ),
    _Notation(
        "sql-migrate",
        up=r"--\s*\+migrate\s+up\b",
        down=r"--\s*\+migrate\s+down\b",
        no_transaction=r"--\s*\+migrate\s+up\b.*\snotransaction\b",
        statement_end=r"--\s*\+migrate\s+statementend",
    ),
    _Notation(
        "tern",
        up=_NEVER,
        down="---- create above / drop below ----",
        no_transaction="---- tern: disable-tx ----",
        needs_up=False,
    ),
    _Notation("node-pg-migrate", up=r"--[\s-]*up\s+migration", down=r"--[\s-]*down\s+migration", is_prose=True),
    _Notation("node-sqlite", up=r"--\s+up\W*$", down=r"--\s+down\W*$", needs_up=False, is_prose=True),
)


def parse_migration(name: str, text: str) -> MigrationFile:
    sql = normalize(text)
    file = MigrationFile(name, text, up_sql=sql)
    if "--" not in sql and "/*" not in sql:
        return file
    comments = list(find_comments(sql))
    for notation in _NOTATIONS:
        ups = _find(notation.up, comments, notation)
        downs = _find(notation.down, comments, notation)
        no_transaction = _find(notation.no_transaction, comments, notation)
        if notation.is_prose:
            downs = [down for down in downs if ups and not _is_sentence(sql, down)]
        if not (downs or no_transaction or (ups and notation.needs_up)):
            continue
        file = replace(file, markers=notation.tool, transactional=not no_transaction)
        if notation.is_prose:  # Tools whose markers are words read only the first pair.
            file = replace(file, warning=_doubtful_down(sql, ups, downs[0]) if downs else None)
            ups = ups[:1]
            downs = downs[:1]
        file = _cut(file, notation, ups, downs, _find(notation.statement_end, comments, notation))
        indented = [down for down in downs if sql[down.start - 1 : down.start] in (" ", "\t")]
        if indented and notation.tool == "dbmate":  # dbmate would run what follows.
            return _refuse_divider(file, line_at(sql, indented[0].start), indented[0].text)
        if downs:
            return file
        # These tools match lines, so they would see a marker that our tokenizer takes for part of a string.
        hidden = re.search(f"^{notation.down}", sql, re.IGNORECASE | re.MULTILINE)
        if hidden and not notation.is_prose:
            return _refuse_divider(file, line_at(sql, hidden.start()), hidden[0])
        break
    divider = find_unknown_divider(sql, comments)
    return file if divider is None else _refuse_divider(file, line_at(sql, divider.start), divider.text)


def _find(pattern: str, comments: Sequence[Comment], notation: _Notation) -> list[Comment]:
    marker = re.compile(pattern, re.IGNORECASE)
    matches = [comment for comment in comments if comment.own_line and marker.match(comment.text)]
    return [comment for comment in matches if not (notation.is_prose and comment.in_statement)]


def _doubtful_down(sql: str, ups: Sequence[Comment], down: Comment) -> str | None:
    """Return a warning if the author may expect statements below the marker to run."""
    is_between_ups = ups[0].start < down.start < ups[-1].start
    reads_as_remark = re.search(r"(?i)\b(is|are|no|not|none)\b", down.text)
    if (is_between_ups or reads_as_remark) and has_statements(sql[down.end :]):
        return f"line {line_at(sql, down.start)} starts its down section, so the statements below it do not run."
    return None


def _is_sentence(sql: str, comment: Comment) -> bool:
    """Recognise `-- Down migration is in the other file`, and any sentence above the first statement."""
    if POINTS_TO_FILE.search(comment.text):
        return True
    return len(re.findall(r"\w+", comment.text)) > 2 and not has_statements(sql[: comment.start])


def _cut(
    file: MigrationFile, notation: _Notation, ups: list[Comment], downs: list[Comment], ends: list[Comment]
) -> MigrationFile:
    sql = file.sql
    markers = sorted([*ups, *downs, *ends], key=lambda comment: comment.start)
    starts = [*(marker.start for marker in markers), len(sql)]
    pieces = [sql[: starts[0]]]
    is_up = True
    has_down = False
    for marker, end in zip(markers, starts[1:], strict=True):
        is_up = marker in ups or (is_up and marker not in downs)
        section = sql[marker.start : end]
        has_down = has_down or (not is_up and has_statements(section))
        separator = "" if notation.is_prose else ";"
        pieces.append(separator + section if is_up else "\n" * section.count("\n"))
    refusal = None
    if downs and notation.needs_up and has_statements(pieces[0]):
        refusal = f"it has statements outside the sections of {notation.tool}. Put them below an up marker."
    return replace(file, up_sql="".join(pieces), has_down=has_down, refusal=refusal)


def _refuse_divider(file: MigrationFile, line: int, text: str) -> MigrationFile:
    excerpt = " ".join(text.split())[:MAX_ECHOED_INPUT]
    refusal = (
        f"`{excerpt}` at line {line} may start a down section, which would run too. Mark the sections with "
        "unindented `-- migrate:up` and `-- migrate:down`, or reword the comment if all statements should run."
    )
    return replace(file, refusal=refusal)
