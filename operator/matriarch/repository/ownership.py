"""Whose folder of a store it is: the mark that a cluster leaves there before anything else, and how it is found."""

from __future__ import annotations

import contextlib
import hashlib
import json
import re
import secrets
from collections.abc import Mapping
from typing import Any

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.repository.catalog import marker_key
from matriarch.repository.crypto.format import canonical
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import ObjectExists, Store

OWNER = "owner.json"


def folders(store: Store) -> list[str]:
    """Folders below that are a cluster's: for somebody who named the folder above them."""
    found = {e.key.removesuffix(f"/{OWNER}") for e in store.list("") if e.key.endswith(f"/{OWNER}")}
    return sorted(found)[:50]


_OF_A_CLUSTER = re.compile(r"(?:(.+)/)?(?:owner\.json|manifests/\d{10}-[^/]+\.json|wal/[0-9A-F]{8}/[^/]+)")


def clusters(store: Store) -> list[str]:
    """Every cluster's folder, the store's own as an empty text; also one that lost its mark and still has something."""
    found = (_OF_A_CLUSTER.fullmatch(e.key) for e in store.list(""))
    return sorted({match[1] or "" for match in found if match is not None})


def only_cluster(store: Store, otherwise: str = "source.store.cluster has to lead to the one that is meant") -> str:
    """The folder of the one cluster that the store holds, empty for the store's own. Raises Refused (BackupNotFound)
    when there are several, or none. `otherwise`: what to do where there are several."""
    if store.get(OWNER) is not None:
        return ""
    found = clusters(store)
    if not found:
        raise Refused(f"{store.address} holds no backup of any cluster.", reason=Reason.BACKUP_NOT_FOUND)
    if "" not in found and len(found) > 1:
        named = ", ".join(found[:5]) + (f" and {len(found) - 5} more" if len(found) > 5 else "")
        raise Refused(
            f"{store.address} holds the folders of {len(found)} clusters ({named}): {otherwise}.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    return found[0]


def require_cluster(store: Store) -> None:
    """Raises Refused (BackupNotFound) for a folder that is no cluster's, with those below it: what is said of an empty
    one is always true."""
    if store.get(OWNER) is None:
        below = ", ".join(folders(store)[:5])
        raise Refused(
            f"{store.address} is no cluster's folder: it has no {OWNER}."
            + (f" Name one of those below it: {below}." if below else ""),
            reason=Reason.BACKUP_NOT_FOUND,
        )


def claim(store: Store, cluster: ClusterIdentity | None, system_identifier: str, now: str) -> None:
    """Make the prefix this system's, or see that it is. Raises Refused (PrefixOwnedByAnother, StoreOverwrites) before
    anything else is written.

    The system identifier is what counts: a recreated resource over kept data is the same system, a new cluster of the
    same name is not, and its retention must never meet the old one's backups.
    """
    mine = {
        "format": 1,
        "system_identifier": system_identifier,
        "cluster": None
        if cluster is None
        else {"namespace": cluster.namespace, "name": cluster.name, "uid": cluster.uid},
        "claimed": now,
    }
    mine["sha256"] = digest(mine)
    if (found := store.get(OWNER)) is None:
        _require_refusal(store)
        with contextlib.suppress(ObjectExists):  # somebody was faster: read who
            store.put(OWNER, canonical(mine), if_absent=True)
        found = store.get(OWNER)
    check_owner(store, found, system_identifier)


def digest(mark: Mapping[str, Any]) -> str:
    """Of all but itself. It proves no writer, for a mark has no key; it shows a byte that changed."""
    return hashlib.sha256(canonical({k: v for k, v in mark.items() if k != "sha256"})).hexdigest()


def _require_refusal(store: Store) -> None:
    """See a second write of one key refused. Raises Refused (StoreOverwrites).

    Some S3 servers take `If-None-Match` and ignore it. There an old primary would replace the WAL of the new one, and
    to look before each write would not help: both may look first.
    """
    # Among the markers, which no object lock keeps, and where the sweeper takes what these credentials may not delete.
    key, overwrites = marker_key(f"claim-{secrets.token_hex(8)}"), True
    try:
        for attempt in ("first", "second"):  # not the same bytes: those would pass for a write whose answer was lost
            store.put(key, canonical({"attempt": attempt}), if_absent=True)
    except ObjectExists:
        overwrites = False
    with contextlib.suppress(Refused):
        store.delete(key)
    if overwrites:
        raise Refused(
            f"{store.address} replaces objects that are to be written only once (it ignores If-None-Match), so nothing "
            "is stored there; update that server or use another one.",
            reason=Reason.STORE_OVERWRITES,
        )


def check_owner(store: Store, found: bytes | None, system_identifier: str) -> None:
    try:
        owner = json.loads(found or b"")
        other, cluster = owner["system_identifier"], owner.get("cluster") or {}
        whose = f"cluster {cluster['namespace']}/{cluster['name']}" if cluster else "another server"
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        raise Corrupt(
            f"{store.address}/{OWNER} is damaged; look whose backups lie there before anything is written.",
            reason=Reason.MANIFEST_CORRUPT,
        ) from None
    if other != system_identifier:
        raise Refused(
            f"{store.address} holds the backups of {whose} (system {other}), this is system {system_identifier}; "
            "give this cluster a prefix of its own.",
            reason=Reason.PREFIX_OWNED_BY_ANOTHER,
        )
