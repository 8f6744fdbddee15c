"""Parse the names of the files that PostgreSQL archives. Pure.

A name must match one of these forms exactly, not just as a prefix. No other file is archived.

    00000001000000A200000017                    a segment
    00000001000000A200000017.partial            the last segment of a timeline that another timeline continues
    00000001000000A200000017.00000028.backup    the label of a base backup
    00000002.history                            a timeline history

A slice of an open segment has a name of our own, which PostgreSQL never uses.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

from matriarch.decide.restore.slices import Slice
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name, segment_start
from matriarch.postgres.timeline import history_file

Kind = Literal["segment", "partial", "label", "history", "slice", "record"]  # point_records.py has the last

ENCRYPTED = ".zst.enc"
PLAIN = ".zst"
SLICES = "open"  # their folder, which is outside wal/ so that 0.7 ignores them

_FORMS: tuple[tuple[Kind, re.Pattern[str]], ...] = (
    ("segment", re.compile(r"[0-9A-F]{24}")),
    ("partial", re.compile(r"[0-9A-F]{24}\.partial")),
    ("label", re.compile(r"[0-9A-F]{24}\.[0-9A-F]{8}\.backup")),
    ("history", re.compile(r"[0-9A-F]{8}\.history")),
)
_SLICE = re.compile(r"([0-9A-F]{24})\.([0-9A-F]{6})-([0-9A-F]{6})-(\d{8}T\d{6}\.\d{6}Z)")
_SEGMENTS_PER_ID = (1 << 32) // SEGMENT_SIZE


@dataclass(frozen=True, slots=True)
class WalName:
    """The name of a file in pg_wal that belongs in the archive."""

    text: str
    kind: Kind

    def __str__(self) -> str:
        return self.text

    @property
    def timeline(self) -> int:
        return int(self.text[:8], 16)

    @property
    def holds_wal(self) -> bool:
        return self.kind in ("segment", "partial")

    @property
    def start(self) -> int:
        """Return the LSN of the first byte. Valid only if `holds_wal`."""
        return segment_start(self.text)

    @property
    def end(self) -> int:
        """Return the LSN just past the last byte. Valid only if `holds_wal`."""
        return self.start + SEGMENT_SIZE

    def key(self, *, encrypted: bool) -> str:
        """Return the file's object key in a store."""
        return f"wal/{self.text[:8]}/{self.text}{ENCRYPTED if encrypted else PLAIN}"

    @property
    def order(self) -> tuple[int, str]:
        """Return a sort key that puts histories first, because a timeline's segments are useless without one."""
        return (0 if self.kind == "history" else 1, self.text)


@dataclass(frozen=True, slots=True)
class SliceName(WalName):
    """`<segment>.<first offset>-<end offset>-<time>`, so that a listing shows how far the slices reach."""

    part: Slice

    @classmethod
    def of(cls, part: Slice) -> SliceName:
        offsets = f"{part.start % SEGMENT_SIZE:06X}-{part.end % SEGMENT_SIZE:06X}"
        time = f"{part.until.astimezone(UTC):%Y%m%dT%H%M%S.%f}Z"
        return cls(f"{segment_name(part.timeline, part.start)}.{offsets}-{time}", "slice", part)

    def key(self, *, encrypted: bool) -> str:
        return f"{SLICES}/{self.text[:8]}/{self.text}{ENCRYPTED if encrypted else PLAIN}"


def parse_slice(text: str) -> SliceName | None:
    match = _SLICE.fullmatch(text)
    if match is None or (segment := parse(match[1])) is None:
        return None
    start = segment.start + int(match[2], 16)
    end = segment.start + int(match[3], 16)
    try:
        until = datetime.fromisoformat(match[4])
    except ValueError:
        return None
    return SliceName(text, "slice", Slice(segment.timeline, start, end, until)) if start <= end else None


def parse(text: str) -> WalName | None:
    """Parse a file name. Return None if it is not the name of an archivable file."""
    kind = next((kind for kind, form in _FORMS if form.fullmatch(text)), None)
    if kind is None or int(text[:8], 16) == 0:
        return None
    if kind != "history" and int(text[16:24], 16) >= _SEGMENTS_PER_ID:
        return None
    return WalName(text, kind)


def history_name(timeline: int) -> WalName:
    return WalName(history_file(timeline), "history")


def following(name: WalName, count: int) -> tuple[WalName, ...]:
    """Return the `count` segments that follow `name` on its timeline."""
    return tuple(
        WalName(segment_name(name.timeline, name.start + n * SEGMENT_SIZE), "segment") for n in range(1, count + 1)
    )
