"""Apply `decide/backup/omissions.py` to the backups in a store. This needs no key."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

from matriarch.decide.backup.omissions import Dump, Omission, find_omissions
from matriarch.repository.manifest import Manifest, database_tags
from matriarch.repository.manifest_body import OMITS_SCHEMAS
from matriarch.repository.stored_backup import StoredBackup

IsAccepted = Callable[[str], bool]
"""Takes the token of an omission."""

_WARNING = re.compile(rf"The backup of (.+) is partial\. {OMITS_SCHEMAS}, which this role cannot read: (.+)\.", re.S)


def nothing_accepted(_token: str) -> bool:
    return False


def omitted_schemas(manifest: Manifest) -> dict[str, frozenset[str]]:
    """Return them by database. Only the warnings name them outside the encrypted details."""
    matches = filter(None, map(_WARNING.fullmatch, manifest.body.warnings))
    return {match[1]: frozenset(match[2].split(", ")) for match in matches}


def open_omissions(newest_first: Iterable[StoredBackup], is_accepted: IsAccepted) -> list[Omission]:
    """Return the omissions that no user has accepted."""
    manifests = [
        backup.manifest for backup in newest_first if backup.is_good and backup.manifest.body.kind == "logical"
    ]
    omitted = {manifest.key: omitted_schemas(manifest) for manifest in manifests}
    omissions: list[Omission] = []
    for database in sorted(set().union(*omitted.values())):
        tag = database_tags([database])
        dumps = [
            Dump(manifest.body.id, omitted[manifest.key].get(database, frozenset()))
            for manifest in manifests
            if manifest.databases is None or tag <= manifest.databases or database in omitted[manifest.key]
        ]
        omissions += find_omissions(database, dumps)
    return [omission for omission in omissions if not is_accepted(omission.token)]
