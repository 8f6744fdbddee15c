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
_MENTION = re.compile(rf"{_DOWN}|below|>8|8<", re.IGNORECASE)
_CUT_LINE = re.compile(rf"above\W+(?:drop|{_DOWN}) below|-- ?(?:>8|8<) ?--", re.IGNORECASE)
# +tool Down, @down, [tool down], tool:down, Down: restore the plans, DOWN (rollback), ==== DOWN users ====
_DIRECTIVE = re.compile(
    rf"\W*[+@!\[<](?:[\w.-]+[ :]+)?{_DOWN}\b|\W*[\w.-]+(?:[:=]{_DOWN}\b|(?:\.|: )down\W*$)"
    r"|\W*down(?: migration)?\s*[:(](?!\s*(?:no\w*|n/a|see|irreversible)\b)"
    r"|..\s*[-=#*]{3,}\s*(?-i:DOWN|ROLLBACK)\b",
    re.IGNORECASE,
)
_MISSPELT = re.compile(r"--\s*(?:\+(?:goose|migrate)\s+|migrate:)(?!up|statement|envsub|no)\w+$", re.IGNORECASE)
_ABOUT_MIGRATIONS = re.compile(r"migrat|\b(?:goose|dbmate|section|sql)\b")
# Rollback: restore the plans; To undo, run; Down migration for 002; 2_a.down.sql
_LABEL = re.compile(
    rf"\W*(?:{_FILLER} )*{_DOWN}(?: {_FILLER})*(?:\s*[:(,]| - | for\b)|\W*\S*\bdown\.sql\W*$", re.IGNORECASE
)
_DENIAL = re.compile(r"\b(?:no|not|none|nothing|n/a|see|irreversible|impossible|unsupported)\b", re.IGNORECASE)
_NOT_NEEDED = re.compile(r"\s*--\s*(?:none|n/a|not (?:needed|required|possible|supported))\W*?\n", re.IGNORECASE)
POINTS_TO_FILE = re.compile(r"\b((is|are|lives) in|see)\b.*(\.sql|\bfile)\b", re.IGNORECASE)
_COMMENTED_SQL = re.compile(r"(?:\s*(?:--|/\*))+\s*(?:DROP|ALTER|DELETE|UPDATE|INSERT|CREATE)\b[^;]*;", re.IGNORECASE)
_TABLE_PART = rf"ALTER TABLE ({QUALIFIED}) %s (?:COLUMN |CONSTRAINT )?(?:IF (?:NOT )?EXISTS )?({QUALIFIED})"
_OBJECT = rf"(?:TABLE|INDEX|VIEW|TYPE|SCHEMA|FUNCTION|TRIGGER|SEQUENCE) (?:IF (?:NOT )?EXISTS )?({QUALIFIED})"
_CREATES = (rf"CREATE (?:UNIQUE |OR REPLACE )?{_OBJECT}", _TABLE_PART % "ADD")
_DROPS = (rf"DROP {_OBJECT}", _TABLE_PART % "DROP")
_ALTERS = (rf"ALTER TABLE ({QUALIFIED}) (?:RENAME|ALTER)\b",)
_REVERSALS = (
    (_CREATES, _DROPS),
    (_DROPS, _CREATES),
    (_ALTERS, _ALTERS),
    ((rf"(?:UPDATE|INSERT (?:OR \w+ )?INTO) ({QUALIFIED})",), (rf"(?:UPDATE|DELETE\sFROM) ({QUALIFIED})",)),
)


def find_unknown_divider(sql: str, comments: Sequence[Comment]) -> Comment | None:
    headings = [comment for comment in comments if not comment.in_statement]
    candidates = [comment for comment in headings if _MENTION.search(comment.text) or _MISSPELT.match(comment.text)]
    has_up = bool(candidates) and any(_is_up_heading(comment) for comment in headings)
    labels = [comment for comment in candidates if _LABEL.match(comment.text)]  # Several are notes on single steps.
    for comment in candidates:
        if not _is_note_between_additions(sql, comment) and (
            _divides(sql, comment, has_up=has_up)
            or _answers_up_heading(sql, comment, headings)
            or (labels == [comment] and _labels_reversal(sql, comment))
        ):
            return comment
    return None


def _answers_up_heading(sql: str, comment: Comment, headings: Sequence[Comment]) -> bool:
    """Recognise a pair such as `-- pgmigrate up` and `-- pgmigrate down`, but not `-- Round up` and `-- Round down`."""
    title = _title(comment)
    is_other_word = title == "teardown" or _MISSPELT.match(comment.text)
    if not (is_other_word or (_ABOUT_MIGRATIONS.search(title) and re.search(rf"\b{_DOWN}\b", title))):
        return False
    opposite = re.sub(rf"\b{_DOWN}\b", _UP, title)
    ups = (up for up in headings if (_is_up_heading(up) if is_other_word else re.fullmatch(opposite, _title(up))))
    return any(has_statements(sql[up.end : comment.start]) for up in ups) and _heads_statements(sql, comment)


def _title(comment: Comment) -> str:
    """Return the words before any description, with camel case split."""
    text = re.sub(r"(?<=[a-z])(?=Up|Down)", " ", re.split(r": | \(| - ", comment.text)[0])
    return " ".join(re.findall(r"[^\W_\d]+", text.lower()))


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
    comments = after[: next((start for _, start, end in tokens(after) if has_statements(after[start:end])), 0)]
    if not re.search(r"(?i)\b(DROP|DELETE|UPDATE|RENAME)\b", comment.text + comments):
        return False
    created = set(_objects(after, *_CREATES))
    return None not in created and created.isdisjoint(_objects(before, *_CREATES, *_DROPS))


def _labels_reversal(sql: str, comment: Comment) -> bool:
    """Return whether a statement below the label may reverse one above it."""
    before = sql[: comment.start]
    after = sql[comment.end :]
    return _heads_statements(sql, comment) and any(
        (set(_objects(before, *does)) & set(_objects(after, *undoes))) - {None} for does, undoes in _REVERSALS
    )


def _divides(sql: str, comment: Comment, *, has_up: bool) -> bool:
    words = _words(comment)
    names_another = re.search(r"(revert|reverse|undo|roll ?back)\b.*\d", comment.text, re.IGNORECASE)  # Revert 012
    is_heading = _is_bare(words, _DOWN) and (has_up or not names_another)
    explicit = is_heading or _DIRECTIVE.match(comment.text) or _CUT_LINE.search(comment.text)
    if not (explicit or (re.match(rf"(?:{_FILLER} )*{_DOWN}\b", words) and not POINTS_TO_FILE.search(comment.text))):
        return False
    before = sql[: comment.start]
    after = sql[comment.end :]
    if not has_statements(after) or not (comment.own_line or (explicit and has_up)):
        return False
    if not has_statements(before):  # A header is prose, unless an up section follows its statements.
        up = re.search(rf"^[ \t]*(?:--|/\*).*\b{_UP}\W*$", after, re.IGNORECASE | re.MULTILINE)
        return bool(explicit and has_up and up and has_statements(after[: up.start()]))
    if has_up and (
        explicit or words.startswith("down") or (_LABEL.match(comment.text) and _heads_statements(sql, comment))
    ):
        return True
    return bool(explicit and not _is_note(comment, after)) or _only_undoes(before, after)


def _words(comment: Comment) -> str:
    return " ".join(re.findall(r"[^\W_\d]+", comment.text.lower()))


def _is_bare(words: str, direction: str) -> bool:
    return bool(re.fullmatch(rf"(?:{_FILLER} )*{direction}(?: {_FILLER}| {direction})*", words))


def _is_up_heading(comment: Comment) -> bool:
    labelled = re.match(
        r"\W*(?:(?:[+@][\w.-]+ |[\w.-]+:)up\b|up(?: migration| ?[:(]| - )|(?-i:UP)\b)", comment.text, re.IGNORECASE
    )
    return comment.own_line and (_is_bare(_words(comment), _UP) or labelled is not None)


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
