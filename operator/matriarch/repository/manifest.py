"""Read and write backup manifests. A backup exists only once its manifest, the last object, is written.

The body (times, sizes, digests) is readable without a key and is enough for a listing. The details (names of databases,
tables and roles) are encrypted. An HMAC with a key derived from the backup's data key covers the whole body. The stored
form is canonical JSON, so a changed byte is detected even without a key.
"""

from __future__ import annotations

import base64
import dataclasses
import hashlib
import hmac
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

import msgspec
from isal import isal_zlib

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.emptied import RowCount
from matriarch.repository import names
from matriarch.repository.crypto.format import canonical, seal, unseal
from matriarch.repository.crypto.keys import Dek, Kek, open_slots
from matriarch.repository.manifest_body import Body, Details, Origin
from matriarch.repository.names import BackupName

FORMAT = 1


@dataclass(frozen=True, slots=True)
class Manifest:
    """The part of a manifest that is readable without a key. It is not authenticated until it is opened."""

    body: Body
    sha256: str
    """Digest of the stored bytes."""
    next_xid: int | None = field(default=None, kw_only=True)
    """For a physical backup, the 64-bit ID from which all transactions started after its end. None if not recorded."""
    summaries: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    """For a physical backup, the SHA-256 by file name of the server's newest WAL summaries from before its start."""
    architecture: str | None = field(default=None, kw_only=True)
    """For a physical backup, the CPU architecture of its server, such as `amd64`. None if not recorded."""
    databases: frozenset[str] | None = field(default=None, kw_only=True)
    """For a logical backup of PostgreSQL outside Kubernetes, its `database_tags`. None if not recorded."""
    of_server: bool | None = field(default=None, kw_only=True)
    """With `databases`, whether it was taken of a server's URL, and not of a database's. None if not recorded."""
    bookkeeping_rows: int = field(default=0, kw_only=True)
    """See `Details.bookkeeping_rows`. 0 if not recorded."""
    identity: str | None = field(default=None, kw_only=True)
    """For a backup of SQLite outside Kubernetes, the random identity of its database. None if not recorded."""

    @property
    def row_count(self) -> RowCount | None:
        if self.body.kind != "logical":
            return None
        return RowCount(
            backup=self.body.name,
            finished=names.parse_timestamp(self.body.finished),
            rows=self.body.rows,
            bookkeeping_rows=self.bookkeeping_rows,
            databases=self.databases or frozenset(),
        )

    @property
    def name(self) -> BackupName:
        name = names.parse(self.body.name)
        assert name is not None
        return name

    @property
    def key(self) -> str:
        """Its key in the store."""
        return manifest_key(self.body.sequence, self.body.id)


@dataclass(frozen=True, slots=True)
class FullManifest(Manifest):
    """A manifest with its stored bytes. They grow with the number of tables, so catalogs do not keep them."""

    raw: bytes

    @property
    def light(self) -> Manifest:
        return Manifest(
            _with_details(self.body, None),
            self.sha256,
            next_xid=self.next_xid,
            summaries=self.summaries,
            architecture=self.architecture,
            databases=self.databases,
            of_server=self.of_server,
            bookkeeping_rows=self.bookkeeping_rows,
            identity=self.identity,
        )

    @classmethod
    def parse(cls, raw: bytes, *, where: str) -> Self:
        """Parse stored bytes.

        Raises Corrupt (ManifestCorrupt) for any altered byte, and Refused (VersionUnsupported) for a newer format.
        """
        try:
            outer = json.loads(raw)
            body = outer["body"]
            more = outer["more"]["body"] if "more" in outer else {}
            next_xid = more.get("next_xid")
            summaries = more.get("summaries", {})
            architecture = str(more["architecture"]) if "architecture" in more else None
            databases = frozenset(map(str, more["databases"])) if "databases" in more else None
            of_server = bool(more["of_server"]) if "of_server" in more else None
            bookkeeping_rows = more.get("bookkeeping_rows", 0)
            identity = str(more["identity"]) if "identity" in more else None
            intact = canonical(outer) == raw and isinstance(body, dict) and type(next_xid) in (int, type(None))
            intact = (
                intact and isinstance(summaries, dict) and all(isinstance(digest, str) for digest in summaries.values())
            )
            intact = intact and type(bookkeeping_rows) is int
            intact = intact and all(_digest(part["body"]) == part["sha256"] for part in _parts(outer))
        except (ValueError, KeyError, TypeError, AttributeError, UnicodeError, RecursionError):
            intact = False
        if not intact:
            raise Corrupt(
                f"The manifest {where} is damaged: its content changed after it was written.", reason=_CORRUPT
            )
        if body.get("format") != FORMAT:
            raise Refused(
                f"The manifest {where} has format {body.get('format')}, but this release reads only {FORMAT}; "
                "use a newer release.",
                reason=Reason.VERSION_UNSUPPORTED,
            )
        try:
            sha256 = hashlib.sha256(raw).hexdigest()
            parsed = cls(
                msgspec.convert(body, Body),
                sha256,
                raw,
                next_xid=next_xid,
                summaries=summaries,
                architecture=architecture,
                databases=databases,
                of_server=of_server,
                bookkeeping_rows=bookkeeping_rows,
                identity=identity,
            )
        except (ValueError, TypeError) as error:
            raise Corrupt(f"The manifest {where} is invalid: {error}.", reason=_CORRUPT) from None
        if where != parsed.key:
            raise Corrupt(
                f"The manifest {where} is stored under the wrong name; it belongs at {parsed.key}.", reason=_CORRUPT
            )
        if not _is_consistent(parsed.body):
            raise Corrupt(f"The manifest {where} is inconsistent: its names do not match its ID.", reason=_CORRUPT)
        return parsed

    def open(self, keys: Iterable[Kek], extra_slots: Iterable[Mapping[str, Any]] = ()) -> OpenedManifest:
        """Authenticate and decrypt. Raises Refused (KeyMissing, WrongKey) and Corrupt (ManifestCorrupt)."""
        encryption = self.body.encryption
        if encryption is None:
            if not isinstance(self.body.details, dict):
                raise Corrupt(f"The manifest of {self.body.name} has no details.", reason=_CORRUPT)
            return OpenedManifest(self, None, _details(self.body.details, self.body.name))
        slots = (*encryption.slots, *extra_slots)
        return self.open_with(open_slots(encryption.dek, slots, keys, what=f"Backup {self.body.name}"))

    def open_with(self, dek: Dek) -> OpenedManifest:
        """Like `open`, but with the data key, which the writer has. Raises Corrupt (ManifestCorrupt)."""
        outer = json.loads(self.raw)
        if not all(
            hmac.compare_digest(_mac(dek, part["body"]).encode(), str(part.get("hmac")).encode())
            for part in _parts(outer)
        ):
            raise Corrupt(
                f"The manifest of {self.body.name} failed authentication: it was written without its key, or "
                "was altered later.",
                reason=_CORRUPT,
            )
        try:
            sealed = base64.b64decode(str(self.body.details), validate=True)
        except ValueError:  # not base64, or not even ASCII
            raise Corrupt(f"The manifest of {self.body.name} has no details.", reason=_CORRUPT) from None
        packed = unseal(sealed, dek=dek, context=_details_context(self.body))
        try:
            details = json.loads(isal_zlib.decompress(packed, wbits=31))
        # The payload is authentic but malformed. isal's type stub does not declare its error as a class.
        except (isal_zlib.error, ValueError, RecursionError):  # type: ignore[misc]
            raise Corrupt(f"Cannot read the details of {self.body.name}.", reason=_CORRUPT) from None
        return OpenedManifest(self, dek, _details(details, self.body.name))

    def unread(self) -> OpenedManifest:
        """Return the manifest without details, for a writer that has only the public key."""
        return OpenedManifest(self, None, Details(sections=(), databases=(), role_passwords=False))


def _is_consistent(body: Body) -> bool:
    """Return whether the name, file and object path all follow from the backup's ID.

    These fields become store keys, also for deletion, and anyone with write access can forge a manifest. A manifest
    must therefore not be able to claim another backup's objects.
    """
    name = names.parse(body.name)
    if name is None or (str(name), name.id) != (body.name, body.id):
        return False
    encrypted = body.encryption is not None
    endings = {"compressed": body.object.codec != "none", "encrypted": encrypted}
    if body.sqlite is not None and body.beside is not None:
        return False
    if body.physical is not None:
        file = str(name)
        kind = "physical"
        path = f"physical/{body.id}/map.json.zst{'.enc' if encrypted else ''}"
    elif body.directory is not None:
        file = str(name)
        kind = "logical"
        path = name.member("before.sql", **endings)
    else:
        file = name.file(**endings, sqlite=body.sqlite is not None)
        kind = "logical"
        path = f"logical/{file}"
    if (body.kind, body.file, body.object.path) != (kind, file, path):
        return False
    return (body.encryption is None or _DEK_ID.fullmatch(body.encryption.dek) is not None) and _is_timestamp(
        body.finished
    )


def _is_timestamp(text: str) -> bool:
    try:
        return names.parse_timestamp(text).tzinfo is not None
    except ValueError:
        return False


_DEK_ID = re.compile("[0-9a-f]{32}")
_CORRUPT = Reason.MANIFEST_CORRUPT


@dataclass(frozen=True, slots=True)
class OpenedManifest:
    """An authenticated manifest with its details. `dek` is None for an unencrypted backup or after `unread`."""

    manifest: FullManifest
    dek: Dek | None
    details: Details

    @property
    def body(self) -> Body:
        return self.manifest.body


def manifest_key(sequence: int, backup_id: str) -> str:
    return f"manifests/{sequence:010d}-{backup_id}.json"


def database_tags(databases: Iterable[str]) -> frozenset[str]:
    """Digest the names, so that a project recognizes its backups in a shared folder whichever key they have."""
    return frozenset(hashlib.sha256(name.encode(errors="replace")).hexdigest()[:16] for name in databases)


def write(
    body: Body,
    details: Details,
    dek: Dek | None,
    *,
    next_xid: int | None = None,
    summaries: Mapping[str, str] | None = None,
    architecture: str | None = None,
    databases: frozenset[str] | None = None,
    of_server: bool | None = None,
    identity: str | None = None,
) -> FullManifest:
    """Build and sign a manifest, filling in `body.details`.

    Older releases reject a body with an unknown field as damaged, but ignore keys beside the body. Optional data
    therefore goes under `more`.
    """
    text = canonical(msgspec.to_builtins(details))
    if dek is None:
        filled = _with_details(body, json.loads(text))
    else:
        assert body.encryption is not None
        packed = isal_zlib.compress(text, 1, wbits=31)
        sealed = seal(dek, _details_context(body), "gzip", packed, body.encryption.slots)
        filled = _with_details(body, base64.b64encode(sealed).decode())
    outer = _signed(dek, msgspec.to_builtins(filled))
    bookkeeping_rows = details.bookkeeping_rows
    more = {
        "next_xid": next_xid,
        "summaries": summaries,
        "architecture": architecture,
        "databases": None if databases is None else sorted(databases),
        "of_server": of_server,
        "bookkeeping_rows": bookkeeping_rows or None,
        "identity": identity,
    }
    if extras := {name: value for name, value in more.items() if value not in (None, {})}:
        outer["more"] = _signed(dek, extras)
    raw = canonical(outer)
    return FullManifest(
        filled,
        hashlib.sha256(raw).hexdigest(),
        raw,
        next_xid=next_xid,
        summaries=summaries or {},
        architecture=architecture,
        databases=databases,
        of_server=of_server,
        bookkeeping_rows=bookkeeping_rows,
        identity=identity,
    )


def _signed(dek: Dek | None, value: Any) -> dict[str, Any]:
    return {"body": value, "sha256": _digest(value), "hmac": None if dek is None else _mac(dek, value)}


def _parts(outer: dict[str, Any]) -> list[dict[str, Any]]:
    return [outer, outer["more"]] if "more" in outer else [outer]


def _digest(value: Any) -> str:
    return hashlib.sha256(canonical(value)).hexdigest()


def _with_details(body: Body, details: str | dict[str, Any] | None) -> Body:
    return dataclasses.replace(body, details=details)


def _mac(dek: Dek, body: Any) -> str:
    return hmac.digest(dek.manifest_key(), canonical(body), "sha256").hex()


def _details(value: Any, name: str) -> Details:
    try:
        return msgspec.convert(value, Details)
    except (ValueError, TypeError) as error:
        raise Corrupt(f"Cannot read the details of {name}: {error}.", reason=_CORRUPT) from None


def object_context(*, origin: Origin, backup_id: str, path: str, codec: str, role: str = "logical") -> dict[str, Any]:
    """Return the context to which a data object's key is bound. `role` is logical, pack or map."""
    return {
        "format": FORMAT,
        "cluster": origin.cluster_uid,
        "system": origin.system_identifier,
        "backup": backup_id,
        "role": role,
        "path": path,
        "codec": codec,
    }


def _details_context(body: Body) -> dict[str, Any]:
    return {"format": FORMAT, "backup": body.id, "role": "details", "sequence": body.sequence}
