"""Recognise comments that may start a down section in a notation that no supported tool has. Pure.

Running a down section destroys data, so such a file is refused. Prose such as `-- Round down` or `-- Rollback: none`
must still pass. A comment therefore counts only if it is a bare heading or a directive, if an up heading answers it, or
if the statements after it only undo what the file has done.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from matriarch.migrations.source.comments import Comment, has_statements, tokens
from matriarch.migrations.statements import QUALIFIED, parse_name, split_statements

_DOWN = r"(?:downs?|downgrade|undo|roll(?:ed)? ?back|revert|reverse|backwards?)"
_UP = r"(?:ups?|upgrade|do|apply|applied|deploy|forwards?)"
_FILLER = (
    r"(?:migrations?|migrate|section|script|sql|statements?|commands|steps?|part|begins?|starts?|of|here|below|to"
    r"|the|this|above|changes)"
)
_DOWN_WORD = re.compile(rf"\b{_DOWN}\b")
_STARTS_WITH_DOWN = re.compile(rf"(?:{_FILLER} )*{_DOWN}\b")
_WORD = re.compile(r"[^\W_\d]+")
_CAMEL_CASE_BOUNDARY = re.compile(r"(?<=[a-z])(?=Up|Down)")
_DESCRIPTION_SEPARATOR = re.compile(r": | \(| - ")

# +tool Up, tool:up, Up: add the plans, UP users
_UP_LABEL = re.compile(r"\W*(?:(?:[+@][\w.-]+ |[\w.-]+:)up\b|up(?: migration| ?[:(]| - )|(?-i:UP)\b)", re.IGNORECASE)
_COMMENT_ENDING_IN_UP = re.compile(rf"^[ \t]*(?:--|/\*).*\b{_UP}\W*$", re.IGNORECASE | re.MULTILINE)

_MENTION = re.compile(rf"{_DOWN}|below|>8|8<", re.IGNORECASE)
_CUT_LINE = re.compile(rf"above\W+(?:drop|{_DOWN}) below|-- ?(?:>8|8<) ?--", re.IGNORECASE)
# +tool Down, @down, [tool down], tool:down, Down: restore the plans, DOWN (rollback), ==== DOWN users ====
_DIRECTIVE = re.compile(
    rf"\W*[+@!\[<](?:[\w.-]+[ :]+)?{_DOWN}\b|\W*[\w.-]+(?:[:=]{_DOWN}\b|(?:\.|: )down\W*$)"
    r"|\W*down(?: migration)?\s*[:(](?!\s*(?:no\w*|n/a|see|irreversible)\b)"
    r"|..\s*[-=#*]{3,}\s*(?-i:DOWN|ROLLBACK)\b",
    re.IGNORECASE,
)
# -- +goose Dwon
_MISSPELT = re.compile(r"--\s*(?:\+(?:goose|migrate)\s+|migrate:)(?!up|statement|envsub|no)\w+$", re.IGNORECASE)
_ABOUT_MIGRATIONS = re.compile(r"migrat|\b(?:goose|dbmate|section|sql)\b")
# Rollback: restore the plans; To undo, run; Down migration for 002; 2_a.down.sql
_LABEL = re.compile(
    rf"\W*(?:{_FILLER} )*{_DOWN}(?: {_FILLER})*(?:\s*[:(,]| - | for\b)|\W*\S*\bdown\.sql\W*$", re.IGNORECASE
)

# Signs that a comment is only a note.
_NAMES_OTHER_MIGRATION = re.compile(r"(revert|reverse|undo|roll ?back)\b.*\d", re.IGNORECASE)  # Revert 012
_UNDOING_VERB = re.compile(r"\b(DROP|DELETE|UPDATE|RENAME)\b", re.IGNORECASE)
_DENIAL = re.compile(r"\b(?:no|not|none|nothing|n/a|see|irreversible|impossible|unsupported)\b", re.IGNORECASE)
_NOT_NEEDED = re.compile(r"\s*--\s*(?:none|n/a|not (?:needed|required|possible|supported))\W*?\n", re.IGNORECASE)
POINTS_TO_FILE = re.compile(r"\b((is|are|lives) in|see)\b.*(\.sql|\bfile)\b", re.IGNORECASE)
_COMMENTED_SQL = re.compile(r"(?:\s*(?:--|/\*))+\s*(?:DROP|ALTER|DELETE|UPDATE|INSERT|CREATE)\b[^;]*;", re.IGNORECASE)

# Patterns of statements. Their groups capture the name of the affected object.
_TABLE_PART = rf"ALTER TABLE ({QUALIFIED}) %s (?:COLUMN |CONSTRAINT )?(?:IF (?:NOT )?EXISTS )?({QUALIFIED})"
_OBJECT = rf"(?:TABLE|INDEX|VIEW|TYPE|SCHEMA|FUNCTION|TRIGGER|SEQUENCE) (?:IF (?:NOT )?EXISTS )?({QUALIFIED})"
_CREATES = (rf"CREATE (?:UNIQUE |OR REPLACE )?{_OBJECT}", _TABLE_PART % "ADD")
_DROPS = (rf"DROP {_OBJECT}", _TABLE_PART % "DROP")
_ALTERS = (rf"ALTER TABLE ({QUALIFIED}) (?:RENAME|ALTER)\b",)
_WRITES_ROWS = (rf"(?:UPDATE|INSERT (?:OR \w+ )?INTO) ({QUALIFIED})",)
_REVERTS_ROWS = (rf"(?:UPDATE|DELETE\sFROM) ({QUALIFIED})",)
_REVERSALS = (
    (_CREATES, _DROPS),
    (_DROPS, _CREATES),
    (_ALTERS, _ALTERS),
    (_WRITES_ROWS, _REVERTS_ROWS),
)


def find_unknown_divider(sql: str, comments: Sequence[Comment]) -> Comment | None:
    headings = [comment for comment in comments if not comment.in_statement]
    candidates = [comment for comment in headings if _MENTION.search(comment.text) or _MISSPELT.match(comment.text)]
    has_up = bool(candidates) and any(_is_up_heading(comment) for comment in headings)
    labels = [comment for comment in candidates if _LABEL.match(comment.text)]  # Several are notes on single steps.
    for comment in candidates:
        if _is_note_between_additions(sql, comment):
            continue
        if (
            _divides(sql, comment, has_up=has_up)
            or _answers_up_heading(sql, comment, headings)
            or (labels == [comment] and _labels_reversal(sql, comment))
        ):
            return comment
    return None


def _answers_up_heading(sql: str, comment: Comment, headings: Sequence[Comment]) -> bool:
    """Recognise a pair such as `-- pgmigrate up` and `-- pgmigrate down`, but not `-- Round up` and `-- Round down`."""
    title = _title(comment)
    if title == "teardown" or _MISSPELT.match(comment.text):
        up_headings = (heading for heading in headings if _is_up_heading(heading))
    elif _ABOUT_MIGRATIONS.search(title) and _DOWN_WORD.search(title):
        up_title_pattern = _DOWN_WORD.sub(_UP, title)
        up_headings = (heading for heading in headings if re.fullmatch(up_title_pattern, _title(heading)))
    else:
        return False
    has_up_section = any(has_statements(sql[heading.end : comment.start]) for heading in up_headings)
    return has_up_section and _heads_statements(sql, comment)


def _title(comment: Comment) -> str:
    """Return the words before any description, with camel case split."""
    title = _DESCRIPTION_SEPARATOR.split(comment.text)[0]
    return _words(_CAMEL_CASE_BOUNDARY.sub(" ", title))


def _heads_statements(sql: str, comment: Comment) -> bool:
    after = sql[comment.end :]
    return comment.own_line and has_statements(after) and not (_DENIAL.search(comment.text) or _is_note(comment, after))


def _is_note(comment: Comment, after: str) -> bool:
    """Return whether the comments say how to undo the previous statement by hand."""
    note = _COMMENTED_SQL.match(after) or _NOT_NEEDED.match(after)
    return ";" in comment.text or (note is not None and not has_statements(note[0]))


def _is_note_between_additions(sql: str, comment: Comment) -> bool:
    """Return whether the undoing is commented out, and the statements below it only add more to the schema."""
    before = sql[: comment.start]
    after = sql[comment.end :]
    code_positions = (start for _, start, end in tokens(after) if has_statements(after[start:end]))
    following_comments = after[: next(code_positions, 0)]
    if not _UNDOING_VERB.search(comment.text + following_comments):
        return False
    created = set(_objects(after, *_CREATES))
    return None not in created and created.isdisjoint(_objects(before, *_CREATES, *_DROPS))


def _labels_reversal(sql: str, comment: Comment) -> bool:
    """Return whether a statement below the label may reverse one above it."""
    before = sql[: comment.start]
    after = sql[comment.end :]
    if not _heads_statements(sql, comment):
        return False
    for changes, reversals in _REVERSALS:
        changed = set(_objects(before, *changes))
        changed.discard(None)
        if changed.intersection(_objects(after, *reversals)):
            return True
    return False


def _divides(sql: str, comment: Comment, *, has_up: bool) -> bool:
    """Return whether the comment starts a down section. `has_up` means that the file has an up heading."""
    words = _words(comment.text)
    is_heading = _is_bare(words, _DOWN) and (has_up or not _NAMES_OTHER_MIGRATION.search(comment.text))
    is_explicit = bool(is_heading or _DIRECTIVE.match(comment.text) or _CUT_LINE.search(comment.text))
    may_be_heading = _STARTS_WITH_DOWN.match(words) and not POINTS_TO_FILE.search(comment.text)
    if not is_explicit and not may_be_heading:
        return False

    before = sql[: comment.start]
    after = sql[comment.end :]
    is_explicit_pair = is_explicit and has_up
    if not has_statements(after):
        return False
    if not comment.own_line and not is_explicit_pair:
        return False
    if not has_statements(before):  # A header is prose, unless an up section follows its statements.
        up_heading = _COMMENT_ENDING_IN_UP.search(after)
        return is_explicit_pair and up_heading is not None and has_statements(after[: up_heading.start()])

    if has_up and (is_explicit or words.startswith("down")):
        return True
    if has_up and _LABEL.match(comment.text) and _heads_statements(sql, comment):
        return True
    if is_explicit and not _is_note(comment, after):
        return True
    return _only_undoes(before, after)


def _words(text: str) -> str:
    return " ".join(_WORD.findall(text.lower()))


def _is_bare(words: str, direction: str) -> bool:
    return bool(re.fullmatch(rf"(?:{_FILLER} )*{direction}(?: {_FILLER}| {direction})*", words))


def _is_up_heading(comment: Comment) -> bool:
    if not comment.own_line:
        return False
    return _is_bare(_words(comment.text), _UP) or _UP_LABEL.match(comment.text) is not None


def _only_undoes(before: str, after: str) -> bool:
    if None in _objects(after, *_DROPS):  # This stops at the first other statement.
        return False
    dropped = set(_objects(after, *_DROPS))
    created = _objects(before, *_CREATES)
    return bool(dropped) and dropped.issubset(created)


def _objects(sql: str, *patterns: str) -> Iterator[tuple[str, ...] | None]:
    """Yield for each statement the name that one of the patterns captures, or None."""
    for statement in split_statements(sql, "postgresql"):
        if not statement.match(r"(BEGIN|COMMIT)\b"):
            match = next(filter(None, map(statement.match, patterns)), None)
            yield parse_name(".".join(match.groups()), "sqlite") if match else None
