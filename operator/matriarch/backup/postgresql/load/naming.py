"""Decide the name that each database of a backup gets on the target. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from itertools import chain, count

from matriarch.backup.postgresql.logical.postgres_database import POSTGRES, RESTORED
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.manifest_body import Database

BUILT_IN = (POSTGRES, "template0", "template1")
_MAX_NAME_BYTES = 63  # bytes


def default_name(name: str, in_backup: Collection[str]) -> str:
    """Return a database's own name, or for `postgres` the first free one of `postgres_restored`, `…_2` and so on."""
    if name != POSTGRES:
        return name
    return next(free for free in chain([RESTORED], (f"{RESTORED}_{n}" for n in count(2))) if free not in in_backup)


def restored_extensions(databases: Sequence[Database]) -> dict[str, tuple[str, ...]]:
    """Return the extensions of each database of a backup, by its default name on the target."""
    in_backup = [database.name for database in databases]
    return {default_name(database.name, in_backup): database.extensions for database in databases}


def target_names(selected: Sequence[str], in_backup: Collection[str], renamed: Mapping[str, str]) -> dict[str, str]:
    """Map each selected database to its name on the target. Raises Refused (BadSpec)."""
    names = {name: renamed.get(name) or default_name(name, in_backup) for name in selected}
    for name, new in names.items():
        if new in BUILT_IN:
            cause = "that is one of PostgreSQL's own databases"
        elif len(new.encode()) > _MAX_NAME_BYTES:
            cause = f"a name can have at most {_MAX_NAME_BYTES} bytes"
        elif new != name and list(names.values()).count(new) > 1:
            cause = "the backup has another database of that name"
        else:
            continue
        raise Refused(f"Cannot restore database {name} as {new}: {cause}. Choose another name.", reason=Reason.BAD_SPEC)
    return names


def renamed_by_url(url_database: str | None, selected: Sequence[str]) -> dict[str, str]:
    """Return the renaming that the database in a target URL asks for. Raises Refused (BadSpec) if that is unclear."""
    if url_database is None or url_database in BUILT_IN or url_database in selected or not selected:
        return {}
    if len(selected) > 1:
        raise Refused(
            f"The URL names the database {url_database}, but the restore has several others: {', '.join(selected)}. "
            "Choose one with --database.",
            reason=Reason.BAD_SPEC,
        )
    return {selected[0]: url_database}
