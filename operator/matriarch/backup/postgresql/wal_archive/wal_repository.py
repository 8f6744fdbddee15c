"""The WAL archive in a store: upload each file once, compare it if it exists, and verify it when it is read.

All calls block and run in worker threads. A valid WAL file is never replaced. The store enforces this with a
conditional create, so even two servers that both act as primary cannot overwrite each other's WAL.

A store without conditional writes is accepted only by opt-in. It checks that a name is free and then writes, so a
delayed upload can replace an object. Within one cluster, that does no harm:

- The Lease gives each primary its own timeline, which is part of the name. A former primary therefore never writes
  its own WAL under its successor's names.
- Two instances can upload the same segment. Either object is readable, because each carries its key slots.
- The records' checksums are verified before the upload, so that a damaged copy does not replace a good one.

Two copies of a whole cluster have separate Leases, and can write different WAL under one name. Each upload is read
back, which finds such a conflict unless the other copy's write arrives after the read.
"""

from __future__ import annotations

import hmac
import json
import logging
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile
from typing import Literal

from matriarch.backup.postgresql.wal_archive import damage, objects, segment
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, WalName, parse
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason as StoreReason
from matriarch.postgres.lsn import parse_lsn
from matriarch.repository import ownership
from matriarch.repository.manifest_index import NEIGHBORS, ManifestIndex, id_in_key
from matriarch.repository.names import timestamp
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import ObjectExists, Store, read_head

log = logging.getLogger(__name__)

_HEADER_READ_BYTES = 1 << 20  # Bytes to read, enough for any header and its slots.


class WalRepository:
    """The archived WAL of the database system with the identifier `system`."""

    def __init__(
        self,
        store: Store,
        keyring: Keyring,
        *,
        system: int,
        cluster: ClusterIdentity,
        level: int = objects.COMPRESSION_LEVEL,
        conditional_writes_optional: bool = False,
        before_put: Callable[[int], None] = lambda _: None,
        after_get: Callable[[int], None] = lambda _: None,
    ) -> None:
        """Set up the repository. `before_put` receives each object's size, and `after_get` each fetched file's size."""
        self._store = store
        self._keys = keyring
        self._system = system
        self._cluster = cluster
        self._level = level
        self._conditional_writes_optional = conditional_writes_optional
        self._may_overwrite = conditional_writes_optional  # until `claim` has tested the store
        self._before_put = before_put
        self._after_get = after_get
        self._backup_starts: dict[str, int | None] = {}  # by backup ID; None for a logical backup

    @property
    def store(self) -> Store:
        return self._store

    @property
    def address(self) -> str:
        return self._store.address

    def current_key_id(self) -> str:
        """Return the ID of the data key that the next upload gets. It changes daily, and when the key is replaced."""
        return self._keys.current()[0].id if self._keys.encrypts else ""

    def claim(self) -> None:
        """Claim the prefix, or check its owner. Raises Refused (PrefixOwnedByAnother, StoreOverwrites)."""
        has_conditional_writes = ownership.claim(
            self._store,
            self._cluster,
            str(self._system),
            timestamp(self._store.now()),
            needs_conditional_writes=not self._conditional_writes_optional,
        )
        self._may_overwrite = not has_conditional_writes

    def put(self, name: WalName, data: bytes | bytearray, *, overwrite: bool = False) -> int:
        """Store a file and return the object's size, or 0 if it was already stored with the same content.

        Raises Refused (BadSegment, SplitBrain), Unavailable, or Corrupt if the existing object is damaged.
        """
        segment.check(name, data, self._system)
        if self._may_overwrite and name.kind == "segment":
            damage.check_records(name, data)
        packed = objects.compress(data, self._level)
        if self._keys.encrypts:
            dek, slots = self._keys.current()
            body = objects.seal(
                name, data, packed, system=self._system, cluster=self._cluster.uid, dek=dek, slots=slots
            )
        else:
            body = packed
        del packed
        self._before_put(len(body))
        try:
            self._store.put(name.key(encrypted=self._keys.encrypts), body, if_absent=not overwrite)
        except ObjectExists:
            if not self._compare(name, data):
                raise self._split(name) from None
            return 0
        if self._may_overwrite and not overwrite and not self.confirm(name, data):
            raise Unavailable(
                f"{self.address} accepted {name}, but does not return it.", reason=StoreReason.STORE_UNAVAILABLE
            )
        return len(body)

    def confirm(self, name: WalName, data: bytes | bytearray) -> bool:
        """Return whether the file is already stored with the same content. Raises the same errors as `put`."""
        segment.check(name, data, self._system)
        comparison = self._compare(name, data)
        if comparison is False:
            raise self._split(name)
        return bool(comparison)

    def _compare(self, name: WalName, data: bytes | bytearray) -> Literal[True, False, None]:
        """Return whether the stored file equals `data`, or None if there is none.

        Only the header and size of an encrypted object are read.
        """
        key = name.key(encrypted=self._keys.encrypts)
        size = self._store.size(key)
        if size is None:
            return None
        if not self._keys.encrypts:
            stored = self._store.get(key)
            return None if stored is None else objects.expand(name, stored) == data
        peeked = objects.peek(name, read_head(self._store, key, _HEADER_READ_BYTES))
        try:
            dek = self._keys.open(peeked.header.dek_id, peeked.slots, self._store.get, self._store.list)
        except Refused as error:
            if error.reason == StoreReason.WRONG_KEY and self._has_size_of(peeked, size, data):
                log.warning("%s is stored with a key that was replaced, so only its size was compared", name)
                return True
            raise
        claimed = objects.authenticate_header(name, peeked.header, dek, self._system)
        if size != peeked.size:
            raise Corrupt(
                f"The archived file {name} is damaged: it has {size} bytes instead of {peeked.size}. It is "
                "never overwritten; move it away so that it can be archived again.",
                reason=StoreReason.OBJECT_CORRUPT,
            )
        return hmac.compare_digest(objects.digest(dek, data), claimed)

    def _has_size_of(self, head: objects.ObjectHead, stored_size: int, data: bytes | bytearray) -> bool:
        """Compare a file whose key is gone. Refusing it would stop all later WAL, until the volume is full."""
        packed_size = len(objects.compress(data, self._level))
        return stored_size == head.size and int(head.header.context["packed"]) == packed_size

    def get(self, name: WalName) -> bytes | None:
        """Return the verified content of a file, or None if it is not in the archive.

        Raises Refused (KeyMissing, WrongKey, Unencrypted, BadSegment), Corrupt or Unavailable.
        """
        body = self._store.get(name.key(encrypted=self._keys.encrypts))
        if body is None:
            self._refuse_other_form(name)
            return None
        if self._keys.encrypts:
            peeked = objects.peek(name, body)
            dek = self._keys.open(peeked.header.dek_id, peeked.slots, self._store.get, self._store.list)
            data = objects.unseal(name, body, system=self._system, dek=dek)
        else:
            data = objects.expand(name, body)
        segment.check(name, data, self._system)
        self._after_get(len(data))
        return data

    def owner(self) -> str | None:
        """Return the system identifier that owns the prefix, or None if nothing was ever stored. Raises Corrupt."""
        return None if ownership.read_claim(self._store) is None else str(system_of(self._store))

    def timeline_after(self, timeline: int) -> int | None:
        """Return the next timeline that has any file in the archive, or None."""
        for entry in self._store.list("wal", after=f"wal/{timeline:08X}/~"):
            folder = entry.key.split("/")[1]
            if re.fullmatch(r"[0-9A-F]{8}", folder):
                return int(folder, 16)
        return None

    def has_wal_after(self, segment: WalName) -> bool:
        """Return whether the archive has a later segment on the same timeline."""
        return any(self._segments(f"wal/{segment.text[:8]}", after=f"wal/{segment.text[:8]}/{segment.text}~"))

    def missing(self, segments: Sequence[WalName]) -> list[WalName]:
        """Return those of the sorted `segments` that are not stored. This usually takes one request."""
        if not segments:
            return []
        listed = self._segments("wal", after=f"wal/{segments[0].text[:8]}/{segments[0]}")
        stored = set(takewhile(lambda name: name.text <= segments[-1].text, listed))
        return [name for name in segments if name not in stored]

    def retained_from(self) -> int | None:
        """Return the LSN from which expiry keeps WAL: the start of the oldest segment or physical backup, if any."""
        index = ManifestIndex(self._store)
        cached_starts = self._backup_starts
        starts: dict[str, int | None] = {}
        physical = 0
        for key in reversed(index.keys):
            if (backup_id := id_in_key(key)) in cached_starts:
                starts[backup_id] = cached_starts[backup_id]
            elif (manifest := index.download(key)) is not None:
                starts[backup_id] = parse_lsn(manifest.body.physical.start_lsn) if manifest.body.physical else None
            physical += starts.get(backup_id) is not None
            if physical == NEIGHBORS:
                break
        self._backup_starts = starts
        oldest = next((name.start for name in self._segments("wal")), None)
        return min(filter(None, (oldest, *self._backup_starts.values())), default=None)

    def _segments(self, folder: str, after: str = "") -> Iterator[WalName]:
        for entry in self._store.list(folder, after=after):
            name = parse(entry.key.rpartition("/")[2].removesuffix(ENCRYPTED).removesuffix(PLAIN))
            if name is not None and name.kind == "segment":
                yield name

    def has(self, name: WalName) -> bool:
        return self._store.size(name.key(encrypted=self._keys.encrypts)) is not None

    def _refuse_other_form(self, name: WalName) -> None:
        """Raise Refused if the file exists in the other form, encrypted or unencrypted.

        A recovery must not end early because a key was missing or was given by mistake.
        """
        other = name.key(encrypted=not self._keys.encrypts)
        if self._store.size(other) is None:
            return
        if self._keys.encrypts:
            raise Refused(
                f"{name} is unencrypted in the archive although a key was given, so it may be forged.",
                reason=StoreReason.UNENCRYPTED,
            )
        raise Refused(f"{name} is encrypted in the archive; give its key.", reason=StoreReason.KEY_MISSING)

    def _split(self, name: WalName) -> Refused:
        outcome = "Either may have overwritten the other's WAL" if self._may_overwrite else "Nothing was overwritten"
        return Refused(
            f"{self._store.address} already has {name} with different content: two servers write to this "
            f"archive, or a server was rolled back. {outcome}; determine which history is correct.",
            reason=ArchiveReason.SPLIT_BRAIN,
        )


def system_of(store: Store) -> int:
    """Return the system identifier in the prefix's owner marker. Raises Corrupt."""
    try:
        return int(json.loads(ownership.read_claim(store) or b"")["system_identifier"])
    except (ValueError, KeyError, TypeError, RecursionError):
        raise Corrupt(f"{store.address}/{ownership.OWNER} is damaged or missing.", reason="ManifestCorrupt") from None
