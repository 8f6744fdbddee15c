"""Read the SQLite form of Prisma's `DATABASE_URL`, such as `file:./dev.db?connection_limit=1`."""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import unquote

from matriarch.common.errors import Refused
from matriarch.common.prisma_project import PrismaProject, find_project
from matriarch.common.reasons import Reason

_SQLITE_SCHEMES = ("file:", "sqlite:")


def unwrap_url(url: str) -> str:
    """Remove the variable name, quotes and line ending that come along when a URL is copied from a .env file."""
    text = re.sub(r"^(?:export\s+)?\w+\s*=\s*", "", url.removeprefix("\ufeff").strip())
    return text[1:].removesuffix(text[0]) if text.startswith(("'", '"')) else text


def is_sqlite_url(url: str) -> bool:
    return unwrap_url(url).lower().startswith(_SQLITE_SCHEMES)


def sqlite_path(url: str, *, prisma_migrations: Path | None = None) -> Path:
    """Return the absolute path of the database file. Raises Refused (BadSpec, DatabaseNotFound).

    A relative path starts at the working directory, unless it is the URL of a Prisma project: the one that has
    `prisma_migrations`, or else the one in the working directory. Parameters after `?` are ignored.
    """
    if not is_sqlite_url(url):
        raise Refused("The database URL does not name a SQLite file. Use file:./dev.db.", reason=Reason.BAD_SPEC)
    text = unwrap_url(url).partition(":")[2].partition("?")[0].removeprefix("//")
    if text in ("", ":memory:", "/:memory:"):
        raise Refused(f"{url} names no database file. Use file:./dev.db.", reason=Reason.BAD_SPEC)
    if text.startswith("~/"):
        text = f"{Path.home()}{text[1:]}"
    if unwrap_url(url).lower().startswith("sqlite:///"):
        return _after_three_slashes(text.lstrip("/")) if text[1:2] != "/" else _locate(Path("/"), text.lstrip("/"))
    if Path(text).is_absolute() or unwrap_url(url).lower().startswith("sqlite:"):
        return _locate(Path(), text)
    return _in_project(text, prisma_migrations)


def _locate(base: Path, text: str) -> Path:
    # Prisma takes the path literally, but tools that build file URLs write a space as %20.
    path = (base / text).absolute()
    decoded = (base / unquote(text)).absolute()
    return decoded if _is_file(decoded) and not _is_file(path) else path


def _after_three_slashes(text: str) -> Path:
    """`sqlite:///PATH` is relative for SQLAlchemy, and absolute for dbmate and Go's tools. Take the one that exists."""
    absolute = _locate(Path("/"), text)
    relative = _locate(Path(), text)
    if existing := _only_existing(absolute, relative):
        return existing
    fits_absolute = absolute.parent != Path("/") and os.access(absolute.parent, os.F_OK)
    return relative if os.access(relative.parent, os.F_OK) and not fits_absolute else absolute


def _in_project(text: str, migrations: Path | None) -> Path:
    path = _locate(Path(), text)
    project = _find_project(migrations)
    if project is not None:
        project_path = Path(os.path.normpath(_locate(project.url_base, text)))
        is_declared = Path(text) in project.declared_paths
        if existing := _only_existing(path, project_path):
            return existing
        # Other URLs, such as the target of a trial restore or file:./prisma/dev.db, mean what they say.
        leads_to_base = path.parent != Path.cwd() and path.is_relative_to(project.url_base)
        if is_declared or (_is_project_url(text, project, migrations) and not leads_to_base):
            path = project_path
    older = _locate(project.schema_folder if project else Path.cwd() / "prisma", text)
    if _is_file(older) and not _is_file(path):
        raise Refused(
            f"{path} does not exist, but {os.path.relpath(older)} does. Prisma before version 7 resolves a relative "
            f"path against the schema's directory. Use file:./{os.path.relpath(older)}, or an absolute path.",
            reason=Reason.DATABASE_NOT_FOUND,
        )
    return path


def _find_project(migrations: Path | None) -> PrismaProject | None:
    if migrations is not None and (project := find_project(Path(os.path.normpath(migrations.absolute())).parent)):
        return project
    # A restore in a scratch folder below the project must not replace the project's database.
    project = find_project(Path.cwd())
    return project if project and project.schema_folder.is_relative_to(Path.cwd()) else None


def _is_project_url(text: str, project: PrismaProject, migrations: Path | None) -> bool:
    """Judge a URL that the project's files do not contain. A fresh clone has no .env file."""
    exported = unwrap_url(os.environ.get("DATABASE_URL", "")).partition("?")[0].removeprefix("file:")
    is_usual = migrations is not None or Path(text) == Path("dev.db")
    return Path(exported) == Path(text) or (is_usual and not project.declared_paths)


def _only_existing(first: Path, second: Path) -> Path | None:
    """Return the one of two readings of a URL that exists. Raises Refused (BadSpec) if both are databases."""
    existing = [path for path in (first, second) if _is_file(path)]
    existing = [path for path in existing if path.stat().st_size] or existing[-1:]
    if len(existing) == 2 and not first.samefile(second):
        raise Refused(
            f"The relative URL can mean {first} or {second}, and both exist. The application probably uses the second. "
            f"Give the absolute path, as in file:{second}, or move the other file away.",
            reason=Reason.BAD_SPEC,
        )
    return existing[0] if existing else None


def _is_file(path: Path) -> bool:
    return os.path.isfile(path)  # noqa: PTH113 - Path.is_file raises if a directory is unreadable


def require_file(path: Path) -> None:
    """Raise Refused (DatabaseNotFound) unless `path` is a file."""
    if path.is_file():
        return
    if path.exists():
        message = f"{path} is not a file. Name the database file, as in file:./dev.db."
    else:
        message = f"{path} does not exist. Check the URL and the working directory."
    raise Refused(message, reason=Reason.DATABASE_NOT_FOUND)
