"""The wire format and authentication of heartbeat datagrams.

A packet consists of a fixed header, three short names, and an HMAC-SHA-256 tag over the cluster's name and the
preceding bytes. No field is parsed before the tag has been verified. This module does no I/O.
"""

from __future__ import annotations

import hmac
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum

PORT = 7431
MAX_PACKET = 1024  # bytes
SESSION_BYTES = 8
MAX_NAME = 127  # maximum length of an instance name or incarnation

_MAGIC = b"MHB1"
_HEADER = struct.Struct("!4sBB8sQ8sQQQQQ")
_TAG_BYTES = 32
_GRANTED = 1
_NO_VOTERS = 2
_STEPPED_DOWN = 4


class Kind(IntEnum):
    BEAT = 1  # sent by a live primary
    PROBE = 2  # sent by any other member
    ANSWER = 3


@dataclass(frozen=True, slots=True)
class Packet:
    """One heartbeat datagram.

    `session` is random per process, and `number` increases with each packet of a session. The `echo_*` fields repeat
    those of the newest packet that the sender got from the receiver, which proves that this packet is not older than
    that one. `receiver` names the only instance for which the packet is valid.
    """

    kind: Kind
    sender: str
    incarnation: str
    receiver: str
    session: bytes
    number: int
    echo_session: bytes = bytes(SESSION_BYTES)
    echo_number: int = 0
    epoch: int = 0
    promised: int = 0
    fenced: int = 0
    flush_lsn: int = 0
    granted: bool = False  # this answer grants the primary a peer lease
    no_voters: bool = False
    stepped_down: bool = False  # the sender holds the Lease, and withholds its heartbeats


@dataclass(frozen=True, slots=True)
class Context:
    """The cluster's identity, which is part of the HMAC so that packets of another cluster never verify."""

    namespace: str
    cluster: str

    def tag(self, key: bytes, body: bytes) -> bytes:
        return hmac.digest(key, f"matriarch heartbeat\0{self.namespace}\0{self.cluster}\0".encode() + body, "sha256")


def encode(packet: Packet, key: bytes, context: Context) -> bytes:
    flags = (_GRANTED if packet.granted else 0) | (_NO_VOTERS if packet.no_voters else 0)
    flags |= _STEPPED_DOWN if packet.stepped_down else 0
    body = _HEADER.pack(
        _MAGIC,
        packet.kind,
        flags,
        packet.session,
        packet.number,
        packet.echo_session,
        packet.echo_number,
        packet.epoch,
        packet.promised,
        packet.fenced,
        packet.flush_lsn,
    ) + b"".join(_name(text) for text in (packet.sender, packet.incarnation, packet.receiver))
    return body + context.tag(key, body)


def decode(raw: bytes, keys: Sequence[bytes], context: Context) -> tuple[Packet, bytes] | None:
    """Return the packet and the key that its sender used, or None if it is not authentic or is malformed."""
    if not _HEADER.size + _TAG_BYTES <= len(raw) <= MAX_PACKET:
        return None
    body = raw[:-_TAG_BYTES]
    tag = raw[-_TAG_BYTES:]
    key = next((k for k in keys if hmac.compare_digest(tag, context.tag(k, body))), None)
    if key is None:
        return None
    magic, kind, flags, session, number, echo_session, echo_number, epoch, promised, fenced, lsn = _HEADER.unpack_from(
        body
    )
    try:
        if magic != _MAGIC:
            return None
        (sender, incarnation, receiver), rest = _names(body[_HEADER.size :])
        if rest:
            return None
        packet = Packet(
            kind=Kind(kind),
            sender=sender,
            incarnation=incarnation,
            receiver=receiver,
            session=session,
            number=number,
            echo_session=echo_session,
            echo_number=echo_number,
            epoch=epoch,
            promised=promised,
            fenced=fenced,
            flush_lsn=lsn,
            granted=bool(flags & _GRANTED),
            no_voters=bool(flags & _NO_VOTERS),
            stepped_down=bool(flags & _STEPPED_DOWN),
        )
    except (ValueError, IndexError):
        return None
    return packet, key


def _name(text: str) -> bytes:
    raw = text.encode("ascii")
    if len(raw) > MAX_NAME:
        raise ValueError(f"{text!r} is too long for an instance or incarnation name")
    return bytes([len(raw)]) + raw


def _names(raw: bytes) -> tuple[tuple[str, str, str], bytes]:
    names = []
    for _ in range(3):
        end = 1 + raw[0]
        if end > len(raw):
            raise ValueError("a name is truncated")
        names.append(raw[1:end].decode("ascii"))
        raw = raw[end:]
    return (names[0], names[1], names[2]), raw
