"""Extract the primary keys of changed rows from pgoutput messages (protocol version 1). Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from mmap import mmap
from struct import unpack_from

Key = tuple[str, ...]
"""The columns of a primary key in PostgreSQL's text format."""
Message = bytes | mmap


class UnusableSlot(Exception):  # noqa: N818 - named after the outcome
    """The slot has a change whose key cannot be used, so the table must be copied again."""


@dataclass(slots=True)
class Changes:
    keys: set[Key] = field(default_factory=set)
    transactions: set[int] = field(default_factory=set)  # the 32-bit IDs of the transactions that changed them
    position: int = 0  # the LSN that can be confirmed once these keys, and all earlier ones, are in the index


class Decoder:
    def __init__(self, key: Sequence[str]) -> None:
        self.changes = Changes()
        self._key = key
        self._places: dict[int, list[int]] = {}  # by relation, because partitions can order their columns differently
        self._transaction: int | None = None

    def take(self) -> Changes:
        """Return the changes so far. They may end in the middle of a transaction."""
        taken = self.changes
        self.changes = Changes(position=self.changes.position)
        return taken

    def advance(self, position: int) -> None:
        """Record that the server has sent every transaction that committed before `position`."""
        if self._transaction is None:
            self.changes.position = max(self.changes.position, position)

    def decode(self, message: Message, start: int = 0) -> None:
        kind = message[start : start + 1]
        if kind == b"B":
            (self._transaction,) = unpack_from("!I", message, start + 17)
        elif kind == b"C":
            self._transaction = None
            self.advance(unpack_from("!Q", message, start + 10)[0])
        elif kind == b"R":
            self._read_relation(message, start + 1)
        elif kind in (b"I", b"U", b"D"):
            self._read_change(message, start + 1)

    def _read_relation(self, message: Message, at: int) -> None:
        (relation,) = unpack_from("!I", message, at)
        # The schema, the name and the replica identity precede the number of columns.
        at = message.find(b"\0", message.find(b"\0", at + 4) + 1) + 2
        (count,) = unpack_from("!H", message, at)
        at = at + 2
        names = []
        for _ in range(count):
            end = message.find(b"\0", at + 1)
            names.append(message[at + 1 : end].decode())
            at = end + 9
        if not set(self._key) <= set(names):
            raise UnusableSlot
        self._places[relation] = [names.index(name) for name in self._key]

    def _read_change(self, message: Message, at: int) -> None:
        """Add the key of the old row, if it was logged, and the key of the new row."""
        places = self._places[unpack_from("!I", message, at)[0]]
        at = at + 4
        values: dict[int, str] = {}  # an unchanged TOAST value is sent only in the old row
        while at < len(message):
            (count,) = unpack_from("!H", message, at + 1)
            at = at + 3
            for place in range(count):
                at += 1
                if message[at - 1 : at] == b"t":
                    end = at + 4 + unpack_from("!I", message, at)[0]
                    if place in places:
                        values[place] = message[at + 4 : end].decode()
                    at = end
            if len(values) < len(places):
                raise UnusableSlot
            self.changes.keys.add(tuple(values[place] for place in places))
        assert self._transaction is not None
        self.changes.transactions.add(self._transaction)
