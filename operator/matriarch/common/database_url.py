"""Read the SQLite form of Prisma's `DATABASE_URL`, such as `file:./dev.db?connection_limit=1`."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import unquote

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

_SQLITE_SCHEMES = ("file:", "sqlite:")


def is_sqlite_url(url: str) -> bool:
    return url.strip().lower().startswith(_SQLITE_SCHEMES)


def sqlite_path(url: str) -> Path:
    """Return the absolute path of the database file. A relative path starts at the working directory.

    Prisma's parameters after `?` configure its client and are ignored. Raises Refused (BadSpec).
    """
    if not is_sqlite_url(url):
        raise Refused("The database URL does not name a SQLite file. Use file:./dev.db.", reason=Reason.BAD_SPEC)
    text = url.strip().partition(":")[2].partition("?")[0].removeprefix("//")
    if text in ("", ":memory:"):
        raise Refused(f"{url} names no database file. Use file:./dev.db.", reason=Reason.BAD_SPEC)
    path = Path(text).expanduser().absolute()
    # Prisma takes the path literally, but tools that build file URLs write a space as %20.
    decoded = Path(unquote(text)).expanduser().absolute()
    return decoded if decoded.exists() and not path.exists() else path
