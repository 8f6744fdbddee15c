"""The mark of a role whose DatabaseRole has `deletionPolicy: Delete`. See `decide/role/deleted.py`.

It starts the role's comment, which every kind of backup contains, and which the role itself cannot change.
"""

from __future__ import annotations

from matriarch.postgres.sql import literal, quote

MARK = "Matriarch drops this role with its DatabaseRole."
"""Stored backups contain this text: do not reword it."""


def is_marked(comment: str | None) -> bool:
    return comment is not None and comment.startswith(MARK)


def comment_sql(role: str, comment: str | None, *, marked: bool) -> str:
    """Return the statement that adds or removes the mark. It keeps the user's own text."""
    own_text = (comment or "").removeprefix(MARK).lstrip()
    text = f"{MARK} {own_text}".rstrip() if marked else own_text
    return f"COMMENT ON ROLE {quote(role)} IS {literal(text)}"
