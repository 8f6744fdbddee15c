"""Read the SQLite form of Prisma's `DATABASE_URL`, such as `file:./dev.db?connection_limit=1`."""

from __future__ import annotations

import os
from pathlib import Path
from urllib.parse import unquote

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

_SQLITE_SCHEMES = ("file:", "sqlite:")


def _unquoted(url: str) -> str:
    """Remove the quotes that come along when a value is copied from a .env file."""
    return url.strip().strip("\"'")


def is_sqlite_url(url: str) -> bool:
    return _unquoted(url).lower().startswith(_SQLITE_SCHEMES)


def sqlite_path(url: str) -> Path:
    """Return the absolute path of the database file. A relative path starts at the working directory.

    Prisma's parameters after `?` configure its client and are ignored. Raises Refused (BadSpec).
    """
    if not is_sqlite_url(url):
        raise Refused("The database URL does not name a SQLite file. Use file:./dev.db.", reason=Reason.BAD_SPEC)
    text = _unquoted(url).partition(":")[2].partition("?")[0].removeprefix("//")
    if text in ("", ":memory:", "/:memory:"):
        raise Refused(f"{url} names no database file. Use file:./dev.db.", reason=Reason.BAD_SPEC)
    if text.startswith("~/"):
        text = f"{Path.home()}{text[1:]}"
    path = Path(text).absolute()
    # Prisma takes the path literally, but tools that build file URLs write a space as %20.
    decoded = Path(unquote(text)).absolute()
    return decoded if _is_file(decoded) and not _is_file(path) else path


def _is_file(path: Path) -> bool:
    return os.path.isfile(path)  # noqa: PTH113 - Path.is_file raises if a directory is unreadable


def prisma_alternative(path: Path) -> Path | None:
    """Return the existing file that Prisma before version 7 would mean by a missing `path`.

    Those versions resolve a relative URL against the schema's directory, which is usually `prisma`.
    """
    candidate = Path(os.path.normpath(Path("prisma") / os.path.relpath(path)))
    return candidate if not _is_file(path) and _is_file(candidate) else None


def require_file(path: Path) -> None:
    """Raise Refused (DatabaseNotFound) unless `path` is a file."""
    if path.is_file():
        return
    if path.exists():
        message = f"{path} is not a file. Name the database file, as in file:./dev.db."
    elif (alternative := prisma_alternative(path)) is not None:
        message = (
            f"{path} does not exist, but {alternative} does. Prisma before version 7 resolves a relative path against "
            f"the schema's directory. Use file:./{alternative}."
        )
    else:
        message = f"{path} does not exist. Check the URL; a relative path starts at the working directory."
    raise Refused(message, reason=Reason.DATABASE_NOT_FOUND)
