"""Name, list and delete the chains of changed pages that follow a SQLite backup. This needs no key.

    pages/<backup id>/<chain id>/<sequence>-<time>-<rows>-<bookkeeping rows>.pages.gz[.enc]
    pages/<backup id>/<chain id>/<sequence>-<time>.pause
    pages/<backup id>/<chain id>/idle.json

The chain's ID is random, so two writers never use the same key, even in a store without conditional writes. Releases
before 0.7 ignore the folder.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime

from matriarch.common.workers import map_ahead
from matriarch.decide.sqlite.pages import Base, Chain, ChangeSet, IdleRecord
from matriarch.repository import names, page_damage
from matriarch.repository.crypto.format import canonical
from matriarch.repository.manifest import Manifest
from matriarch.repository.stores.base import PARALLEL_REQUESTS, Entry, Store, delete_all

FOLDER = "pages"
_IDLE_RECORD = "idle.json"
_OBJECT = re.compile(
    rf"(?P<folder>{FOLDER}/(?P<base>[a-z0-9]{{6,32}})/[a-z0-9]{{6,32}})/(?:idle\.json|"
    r"(?P<sequence>[0-9]{10})-(?P<time>[0-9]{8}T[0-9]{6}\.[0-9]{3}Z)"
    r"(?:\.pause|-(?P<rows>[0-9]{1,19})-(?P<bookkeeping>[0-9]{1,19})\.pages\.gz(?:\.enc)?))"
)


def is_chain_key(key: str) -> bool:
    return _OBJECT.fullmatch(key) is not None


def new_chain_folder(backup_id: str) -> str:
    return f"{FOLDER}/{backup_id}/{names.new_id()}"


def change_set_key(
    folder: str, *, sequence: int, time: datetime, rows: int, bookkeeping_rows: int, encrypted: bool
) -> str:
    extension = ".pages.gz.enc" if encrypted else ".pages.gz"
    return f"{folder}/{sequence:010d}-{_compact(time)}-{rows}-{bookkeeping_rows}{extension}"


def _compact(time: datetime) -> str:
    return names.timestamp(time).replace("-", "").replace(":", "")


def write_pause(store: Store, folder: str, pause: IdleRecord) -> None:
    """The name has all the content, so that a listing is enough."""
    store.put(f"{folder}/{pause.sequence:010d}-{_compact(pause.until)}.pause", canonical({"format": 1}))


def write_idle_record(store: Store, folder: str, record: IdleRecord) -> None:
    content = {"format": 1, "sequence": record.sequence, "until": names.timestamp(record.until)}
    store.put(f"{folder}/{_IDLE_RECORD}", canonical(content))


def _read_idle_record(store: Store, folder: str) -> IdleRecord | None:
    """A damaged record counts as absent, because no restore needs it."""
    try:
        content = json.loads(store.get(f"{folder}/{_IDLE_RECORD}") or b"")
        return IdleRecord(int(content["sequence"]), names.parse_timestamp(content["until"]).astimezone(UTC))
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError):
        return None


def read_base(store: Store, manifest: Manifest, *, with_chains: bool = True) -> Base:
    body = manifest.body
    return Base(
        store=store.address,
        id=body.id,
        started=names.parse_timestamp(body.started),
        finished=names.parse_timestamp(body.finished),
        chains=read_chains(store, f"{FOLDER}/{body.id}") if with_chains else (),
    )


def read_chains(store: Store, prefix: str) -> tuple[Chain, ...]:
    """Return the chains in the folder of a backup or of one chain, oldest first."""
    listings: dict[str, list[Entry]] = {}
    for entry in store.list(prefix):
        if (match := _OBJECT.fullmatch(entry.key)) is not None:
            listings.setdefault(match["folder"], []).append(entry)
    chains = map_ahead(lambda folder: _read_chain(store, folder, listings[folder]), listings, PARALLEL_REQUESTS)
    return tuple(sorted((chain for chain in chains if chain.change_sets or chain.idle), key=lambda chain: chain.start))


def _read_chain(store: Store, folder: str, listing: list[Entry]) -> Chain:
    change_sets = []
    pauses = []
    idle = None
    for entry in listing:
        match = _OBJECT.fullmatch(entry.key)
        assert match is not None
        if match["sequence"] is None:
            idle = _read_idle_record(store, folder)
            continue
        try:
            time = datetime.fromisoformat(match["time"])
        except ValueError:  # an impossible date
            continue
        if match["rows"] is None:
            pauses.append(IdleRecord(int(match["sequence"]), time))
        else:
            change_sets.append(_parse_change_set(entry, match, time))
    return Chain(folder, tuple(change_sets), idle, tuple(pauses), page_damage.read_damage(store, folder))


def _parse_change_set(entry: Entry, match: re.Match[str], time: datetime) -> ChangeSet:
    return ChangeSet(
        key=entry.key,
        sequence=int(match["sequence"]),
        time=time,
        rows=int(match["rows"]),
        bookkeeping_rows=int(match["bookkeeping"]),
        stored_size=entry.size,
    )


def has_chains(store: Store) -> bool:
    return next(backups_with_chains(store), None) is not None


def backups_with_chains(store: Store) -> Iterator[str]:
    """Yield the IDs of the backups that have a chain, with one request for each."""
    after = ""
    while match := next(filter(None, (_OBJECT.fullmatch(e.key) for e in store.list(FOLDER, after=after))), None):
        yield match["base"]
        after = f"{FOLDER}/{match['base']}/~"  # A tilde sorts after every chain's ID.


def last_write(store: Store, backup_id: str) -> datetime | None:
    """Return when a chain of this backup was last written, by the store's clock."""
    return max((entry.modified for entry in store.list(f"{FOLDER}/{backup_id}")), default=None)


def delete_chains(store: Store, backup_id: str) -> None:
    """Delete from the end, so that an interruption leaves shorter chains rather than broken ones."""
    keys = [entry.key for entry in store.list(f"{FOLDER}/{backup_id}") if is_chain_key(entry.key)]
    delete_all(store, reversed(keys))
    if keys:
        page_damage.delete_records(store, f"{FOLDER}/{backup_id}")
