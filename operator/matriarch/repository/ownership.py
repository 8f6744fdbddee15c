"""Record which cluster owns a store folder, and find clusters' folders.

A cluster writes `owner.json` to its folder before any backup or WAL. That makes it the folder's oldest object, and
the first that a bucket's lifecycle rule deletes. The manifests then show the owner, until the next writer claims again.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import re
import secrets
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.repository.catalog import STALE_AFTER, marker_key
from matriarch.repository.crypto.format import canonical
from matriarch.repository.folders import skim
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import MayOverwrite, ObjectExists, Store
from matriarch.repository.stores.errors import no_conditional_writes

OWNER = "owner.json"
_CLAIM_ATTEMPTS = 12
_CLAIMANT = re.compile(r"running/owner-(?P<system>.+)-[0-9a-f]+\.json")


@dataclass(frozen=True, slots=True)
class FolderOwner:
    system_identifier: str
    cluster: str | None  # namespace/name, if the operator writes to the folder
    is_sqlite: bool

    def __str__(self) -> str:
        if self.cluster is not None:
            return f"cluster {self.cluster}"
        return "a SQLite database" if self.is_sqlite else "another server"


def read_claim(store: Store) -> bytes | None:
    """Return the owner file, or its equivalent from the newest backup. None if the folder has neither."""
    stored = store.get(OWNER)
    return stored if stored is not None else _claim_of_backups(store)


def _claim_of_backups(store: Store) -> bytes | None:
    if (newest := next(ManifestIndex(store).walk(), None)) is None:
        return None
    body = newest.body
    origin = body.origin
    cluster = None
    if origin.cluster is not None:
        cluster = ClusterIdentity(namespace=origin.namespace or "", name=origin.cluster, uid=origin.cluster_uid or "")
    return _encode_claim(cluster, origin.system_identifier, body.started, sqlite=body.sqlite is not None)


def _encode_claim(cluster: ClusterIdentity | None, system_identifier: str, now: str, *, sqlite: bool) -> bytes:
    fields = {
        "format": 1,
        "system_identifier": system_identifier,
        "cluster": None
        if cluster is None
        else {"namespace": cluster.namespace, "name": cluster.name, "uid": cluster.uid},
        "claimed": now,
        **({"engine": "sqlite"} if sqlite else {}),
    }
    return canonical({**fields, "sha256": digest(fields)})


def folders(store: Store) -> list[str]:
    """Return up to 50 subfolders that have an owner file, to suggest to a user who named their parent."""
    prefixes = {e.key.removesuffix(f"/{OWNER}") for e in skim(store) if e.key.endswith(f"/{OWNER}")}
    return sorted(prefixes)[:50]


_OF_A_CLUSTER = re.compile(r"(?:(.+)/)?(?:owner\.json|manifests/\d{10}-[^/]+\.json|wal/[0-9A-F]{8}/[^/]+)")


def clusters(store: Store) -> list[str]:
    """Return every cluster folder, including any that has data but no owner file. The root is the empty string."""
    matches = (_OF_A_CLUSTER.fullmatch(e.key) for e in skim(store))
    return sorted({match[1] or "" for match in matches if match is not None})


_SELECT = "set source.store.cluster to select one of them, or source.store.parent for a cluster with members"


def only_cluster(store: Store, otherwise: str = _SELECT) -> str:
    """Return the folder of the store's only cluster, or the empty string for the root.

    Raises Refused (BackupNotFound) if there are none or several. `otherwise` is the advice given for several.
    """
    if store.get(OWNER) is not None:
        return ""
    stored_clusters = clusters(store)
    if not stored_clusters:
        raise Refused(f"{store.address} holds no backup of any cluster.", reason=Reason.BACKUP_NOT_FOUND)
    if "" not in stored_clusters and len(stored_clusters) > 1:
        named = ", ".join(stored_clusters[:5]) + (
            f" and {len(stored_clusters) - 5} more" if len(stored_clusters) > 5 else ""
        )
        raise Refused(
            f"{store.address} contains directories of {len(stored_clusters)} clusters ({named}): {otherwise}.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    return stored_clusters[0]


def require_cluster(store: Store) -> None:
    """Raise Refused (BackupNotFound), listing candidate subfolders, unless this is a cluster's folder.

    Without this check, an operation on the wrong folder would find nothing and report success.
    """
    if read_claim(store) is None:
        subfolders = ", ".join(folders(store)[:5])
        raise Refused(
            f"{store.address} is not a cluster's directory: it has no {OWNER}."
            + (f" Specify one of its subdirectories: {subfolders}." if subfolders else ""),
            reason=Reason.BACKUP_NOT_FOUND,
        )


def claim(
    store: Store,
    cluster: ClusterIdentity | None,
    system_identifier: str,
    now: str,
    *,
    sqlite: bool = False,
    needs_conditional_writes: bool = False,
) -> bool:
    """Claim the prefix for this database system, or verify that it already owns it.

    Ownership goes by system identifier. A resource recreated over retained volumes is the same system. A new cluster
    with the same name is not, and its retention must never touch the old backups. Raises Refused (PrefixOwnedByAnother)
    before anything else is written.

    Return whether the store has conditional writes. With `needs_conditional_writes`, one that lacks them is refused too
    (StoreOverwrites). Backups do not need them, because their names are random.
    """
    own_claim = _encode_claim(cluster, system_identifier, now, sqlite=sqlite)
    stored = store.get(OWNER)
    if (earlier := stored if stored is not None else _claim_of_backups(store)) is not None:
        check_owner(store, earlier, system_identifier)
    is_conditional = has_conditional_writes(store, stored)
    if needs_conditional_writes and not is_conditional:
        raise no_conditional_writes(store.address)
    if stored is not None:
        return is_conditional
    with contextlib.suppress(ObjectExists):  # another writer was first: check which
        if is_conditional:
            store.put(OWNER, own_claim, if_absent=True)
        else:
            _write_owner_exclusively(store, own_claim, system_identifier)
    if (stored := store.get(OWNER)) is None:
        # In an emptied bucket, Versity's gateway takes the delete marker for an object.
        store.put(OWNER, own_claim)
        stored = store.get(OWNER)
    check_owner(store, stored, system_identifier)
    return is_conditional


def _write_owner_exclusively(store: Store, content: bytes, system_identifier: str) -> None:
    """Create the owner file without a conditional write. Raises ObjectExists or Unavailable.

    If two systems both succeeded, the retention of one would delete the other's backup. Each claimant therefore writes
    a marker and then lists the markers. Of two claimants, at least one sees the other, withdraws and tries again.
    """
    marker = marker_key(f"owner-{system_identifier}-{secrets.token_hex(8)}")
    for _ in range(_CLAIM_ATTEMPTS):
        store.put(marker, canonical({}))
        try:
            if _claimants(store) <= {system_identifier}:
                store.put(OWNER, content, if_absent=True)
                return
        finally:
            with contextlib.suppress(Refused):  # The sweep removes it if these credentials cannot.
                store.delete(marker)
        time.sleep(secrets.SystemRandom().uniform(0.1, 2.0))
        if store.get(OWNER) is not None:
            raise ObjectExists(OWNER)
    raise Unavailable(
        f"Another database is starting its first backup in {store.address}; give each database a prefix of its own. "
        f"If that backup was killed, try again in {STALE_AFTER.seconds // 60} minutes.",
        reason=Reason.STORE_UNAVAILABLE,
    )


def _claimants(store: Store) -> set[str]:
    """Return the identifiers of the systems that are claiming the folder now."""
    now = store.now()
    recent = (entry.key for entry in store.list("running") if now - entry.modified <= STALE_AFTER)
    return {match["system"] for key in recent if (match := _CLAIMANT.fullmatch(key))}


def check_claim(store: Store, system_identifier: str) -> None:
    """Raise what `claim` would, including the errors of a store that cannot be written, but claim nothing."""
    if (earlier := read_claim(store)) is not None:
        check_owner(store, earlier, system_identifier)
        has_conditional_writes(store, store.get(OWNER))


def sqlite_identifier(cluster: ClusterIdentity | None) -> str:
    """Return the number that stands in for the system identifier, which SQLite does not have.

    It is the cluster's own identifier if it has one, and otherwise follows from its UID. All databases outside
    Kubernetes share one number; `backup/sqlite/identity.py` tells them apart.
    """
    if cluster is None:
        return "0"
    return cluster.system_identifier or str(int.from_bytes(hashlib.sha256(cluster.uid.encode()).digest()[:7]))


def holds_sqlite(store: Store) -> bool:
    """Return whether a SQLite database owns the prefix. False if it is unclaimed, or its owner file is damaged."""
    try:
        return bool(json.loads(read_claim(store) or b"")["engine"] == "sqlite")
    except (ValueError, KeyError, TypeError, RecursionError):
        return False


def digest(mark: Mapping[str, Any]) -> str:
    """Hash every field except `sha256`. This detects corruption but, having no key, does not authenticate."""
    return hashlib.sha256(canonical({k: v for k, v in mark.items() if k != "sha256"})).hexdigest()


def has_conditional_writes(store: Store, owner_file: bytes | None) -> bool:
    """Test whether the server refuses a conditional write to an existing key.

    Every claim repeats the test, because some servers stop honoring the condition when the bucket's versioning changes.
    """
    # Writing the owner file over itself leaves nothing to delete. Success can also mean that a response was lost.
    if owner_file is not None and _refuses_overwrite(store, OWNER, owner_file):
        return True
    # Use a marker key: Object Lock does not apply there, and the sweep removes it if these credentials cannot.
    key = marker_key(f"claim-{secrets.token_hex(8)}")
    store.put(key, canonical({"attempt": "first"}))
    refused = _refuses_overwrite(store, key, canonical({"attempt": "second"}))
    with contextlib.suppress(Refused):
        store.delete(key)
    return refused


def _refuses_overwrite(store: Store, key: str, data: bytes) -> bool:
    if isinstance(store, MayOverwrite):
        return store.refuses_overwrite(key, data)
    try:
        store.put(key, data, if_absent=True)
    except ObjectExists:
        return True
    return False


def read_owner(store: Store) -> FolderOwner | None:
    """Return None if the folder is unclaimed. Raises Corrupt."""
    stored = read_claim(store)
    return None if stored is None else _parse_owner(store, stored)


def _parse_owner(store: Store, content: bytes | None) -> FolderOwner:
    try:
        owner = json.loads(content or b"")
        cluster = owner.get("cluster")
        name = f"{cluster['namespace']}/{cluster['name']}" if cluster else None
        return FolderOwner(owner["system_identifier"], name, is_sqlite=owner.get("engine") == "sqlite")
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        raise Corrupt(
            f"{store.address}/{OWNER} is damaged; check which cluster owns the backups there before writing "
            "to this store.",
            reason=Reason.MANIFEST_CORRUPT,
        ) from None


def check_owner(store: Store, found: bytes | None, system_identifier: str) -> None:
    owner = _parse_owner(store, found)
    other = owner.system_identifier
    if other != system_identifier and sqlite_identifier(None) in (other, system_identifier):
        raise Refused(
            f"{store.address} holds the backups of {owner}; give this database a directory or prefix of its own.",
            reason=Reason.PREFIX_OWNED_BY_ANOTHER,
        )
    if other != system_identifier:
        raise Refused(
            f"{store.address} holds the backups of {owner} (system {other}), but this is system "
            f"{system_identifier}; give this cluster a prefix of its own.",
            reason=Reason.PREFIX_OWNED_BY_ANOTHER,
        )
