"""Interpret a fuzzer input as a list of edits that corrupt a store.

Each edit is seven bytes: the kind of edit, the object's index, a position (a 24-bit fraction of the object's length),
an amount and a value. Every input is therefore valid, and a longer input makes more edits.
"""

from __future__ import annotations

import struct

_EDIT = struct.Struct(">BBHBBB")
MAX_EDITS = 24  # per input


def edited(content: dict[str, bytes], data: bytes) -> dict[str, bytes]:
    """Return an edited copy of the store's `content`."""
    store = dict(content)
    keys = sorted(content)
    for kind, index, high, low, amount, value in _EDIT.iter_unpack(data[: len(data) // 7 * 7][: 7 * MAX_EDITS]):
        key = keys[index % len(keys)]
        other = keys[(index + 1 + value) % len(keys)]
        old = store.get(key, b"")
        offset = ((high << 8 | low) * (len(old) + 1)) >> 24
        new = _edit(kind % 12, old, offset, amount, value, store.get(other, b""))
        if new is None:
            store.pop(key, None)
        elif kind % 12 == 11:  # swap two objects
            store[key] = new
            store[other] = old
        else:
            store[key] = new
    return store


def _edit(kind: int, old: bytes, offset: int, amount: int, value: int, other: bytes) -> bytes | None:
    match kind:
        case 0:  # change one byte
            return (
                old[:offset] + bytes([(old[offset] ^ (value or 1)) if offset < len(old) else value]) + old[offset + 1 :]
            )
        case 1:  # truncate
            return old[:offset]
        case 2:  # truncate near the end
            return old[: max(0, len(old) - amount)]
        case 3:  # delete bytes
            return old[:offset] + old[offset + amount + 1 :]
        case 4:  # insert bytes
            return old[:offset] + bytes([value]) * (amount + 1) + old[offset:]
        case 5:  # swap two adjacent ranges
            size = min((amount + 1) * 16, (len(old) - offset) // 2)
            return (
                old[:offset]
                + old[offset + size : offset + 2 * size]
                + old[offset : offset + size]
                + old[offset + 2 * size :]
            )
        case 6:  # repeat a range
            return old[: offset + amount * 16] + old[offset:]
        case 7:  # overwrite a range with that of another object
            return old[:offset] + other[offset : offset + (amount + 1) * 16] + old[offset + (amount + 1) * 16 :]
        case 8:  # use the start of another object, with its header and key slots
            return other[: min(offset, len(other))] + old[offset:]
        case 9:
            return None
        case 10:  # overwrite a 32-bit number, such as a length
            return old[:offset] + struct.pack(">I", (value << 24 | amount << 12 | value)) + old[offset + 4 :]
        case _:
            return other
