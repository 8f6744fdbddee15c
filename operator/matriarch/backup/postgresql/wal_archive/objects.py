"""Encode and decode archived WAL files: compressed, then encrypted and bound to their name.

The format is the same as for backups (docs/reference/backup-format.md). The header's context has two extra fields, with
which a later writer can check for the same file without reading the whole object. One is a digest of the content, keyed
so that it reveals nothing to the store. The other is the compressed size, which determines the object's total size.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import struct
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import zstandard

from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.segment import TEXT_LIMIT
from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.repository.crypto.format import MAGIC, TAG, Header, Opener, Sealer
from matriarch.repository.crypto.keys import Dek, derive

CHUNK_LOG2 = 16  # 64 KiB, so that a nearly empty segment is one short chunk.
COMPRESSION_LEVEL = 1  # See docs/decisions/wal-archive.md.
_LENGTH_AT = 16  # Offset of the header's length field. See repository/crypto/format.py.
_LIMIT = 1 << 20  # Maximum bytes of a header, and of its slots.


@dataclass(frozen=True, slots=True)
class ObjectHead:
    """The header and key slots of an object, and the total size that the object must have."""

    header: Header
    slots: tuple[Mapping[str, Any], ...]
    size: int


_compressors = threading.local()  # A compressor's tables are built once per thread and level.


def compress(data: bytes | bytearray, level: int = COMPRESSION_LEVEL) -> bytes:
    by_level: dict[int, zstandard.ZstdCompressor] | None = getattr(_compressors, "by_level", None)
    if by_level is None:
        by_level = _compressors.by_level = {}
    if level not in by_level:
        # In an unencrypted archive, the checksum is the only way to detect a changed byte.
        by_level[level] = zstandard.ZstdCompressor(level=level, write_checksum=True)
    return by_level[level].compress(data)


def expand(name: WalName, packed: bytes) -> bytes:
    """Decompress a file, never beyond the maximum size for its kind. Raises Corrupt."""
    limit = SEGMENT_SIZE if name.holds_wal or name.kind == "slice" else TEXT_LIMIT
    try:
        size = zstandard.get_frame_parameters(packed).content_size
        if not 0 <= size <= limit:
            raise _corrupt(name, f"its declared content size of {size} bytes is invalid")
        return zstandard.ZstdDecompressor().decompress(packed, max_output_size=limit, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise _corrupt(name, f"it cannot be decompressed ({error})") from None


def seal(
    name: WalName,
    data: bytes | bytearray,
    packed: bytes,
    *,
    system: int,
    cluster: str,
    dek: Dek,
    slots: tuple[Any, ...],
) -> bytes:
    """Encrypt `packed`, the compressed form of `data`. `cluster` is the writer's UID, which is only recorded."""
    context = {
        **_encryption_context(name, system),
        "cluster": cluster,
        "digest": digest(dek, data),
        "packed": len(packed),
    }
    sealer = Sealer(Header.create(dek, context, "zstd", chunk_log2=CHUNK_LOG2), dek, slots)
    return b"".join((sealer.prologue, *sealer.update(packed), sealer.finish()))


def digest(dek: Dek, data: bytes | bytearray) -> str:
    """Return the HMAC-SHA-256 of the content, under a key that is derived for this purpose."""
    key = derive(dek.secret, salt=bytes.fromhex(dek.id), info=b"matriarch/wal-digest/1", length=32)
    return hmac.new(key, data, hashlib.sha256).hexdigest()


def peek(name: WalName, raw: bytes) -> ObjectHead:
    """Parse the first bytes of an object. Raises Corrupt. The result is not authenticated until `authenticate_header`
    is called.
    """
    try:
        if not raw.startswith(MAGIC):
            raise _corrupt(name, "it does not begin with an encryption header")
        (length,) = struct.unpack_from(">I", raw, _LENGTH_AT)
        if not length <= _LIMIT:
            raise _corrupt(name, "its header length is invalid")
        (slots_length,) = struct.unpack_from(">I", raw, length)
        if slots_length > _LIMIT or len(raw) < length + 4 + slots_length:
            raise _corrupt(name, "its key slots are truncated")
        header = Header.parse(raw[:length])
        slots = tuple(json.loads(raw[length + 4 : length + 4 + slots_length])["slots"])
        packed = int(header.context["packed"])
    except (struct.error, ValueError, KeyError, TypeError, RecursionError):
        raise _corrupt(name, "its header or its key slots cannot be read") from None
    chunks = max(1, -(-packed // (1 << header.chunk_log2)))
    return ObjectHead(header, slots, length + 4 + slots_length + packed + chunks * TAG)


def authenticate_header(name: WalName, header: Header, dek: Dek, system: int) -> str:
    """Check that the header was made with `dek` for this file, and return the digest in it.

    Raises Refused (WrongKey) or Corrupt (ObjectCorrupt).
    """
    header.cipher(dek)  # Checks the key commitment, which authenticates the context.
    expected = _encryption_context(name, system)
    if any(header.context.get(field) != value for field, value in expected.items()):
        raise _corrupt(
            name, f"it is {header.context.get('name')} of system {header.context.get('system')} under another name"
        )
    return str(header.context.get("digest"))


def unseal(name: WalName, raw: bytes, *, system: int, dek: Dek) -> bytes:
    """Decrypt, decompress and verify an object, and return the file's content. Raises Refused or Corrupt."""
    claimed = authenticate_header(name, peek(name, raw).header, dek, system)
    opener = Opener(dek)
    packed = b"".join((*opener.update(raw), opener.finish()))
    data = expand(name, packed)
    if not hmac.compare_digest(digest(dek, data), claimed):
        raise _corrupt(name, "its content does not match the digest in its header")
    return data


def _encryption_context(name: WalName, system: int) -> dict[str, Any]:
    return {
        "format": 1,
        "role": "wal",
        "system": str(system),
        "timeline": name.timeline,
        "name": name.text,
        "path": name.key(encrypted=True),
        "codec": "zstd",
    }


def _corrupt(name: WalName, cause: str) -> Corrupt:
    return Corrupt(f"The archived file {name} is damaged: {cause}.", reason=Reason.OBJECT_CORRUPT)
