"""Summarize the clusters' folders of a store from its listing. This needs no encryption key."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from matriarch.repository.stores.base import Entry, Store

_SEGMENT = re.compile(r"wal/[0-9A-F]{8}/([0-9A-F]{24})\.zst(\.enc)?")
_BULK = re.compile(
    r"""(?:^|/)(
        (?:wal|open)/[0-9A-F]{8}/[0-9A-F]{24}\.
      | (?:manifests|tombstones)/\d{10}-
      | physical/[a-z0-9]+/(?!owner\.json)[^/]+$
      | logical/backup-\d{4}-\d\d-\d\dT
      | pages/[a-z0-9]+/[a-z0-9]+/\d{10}-
      | restore-points/\d{8}T
      | keys/[0-9a-f]{32}/
    )""",
    re.VERBOSE,
)
_PAGE_SIZE = 1000  # objects in one response of a bucket


@dataclass(slots=True)
class FolderSummary:
    """Times are by the store's clock."""

    first_write: datetime
    last_write: datetime
    stored_bytes: int = 0
    backups: int = 0
    last_segment: str = ""

    def add(self, key: str, entry: Entry) -> None:
        """Count an object. `key` is relative to the folder."""
        self.first_write = min(self.first_write, entry.modified)
        self.last_write = max(self.last_write, entry.modified)
        self.stored_bytes += entry.size
        if key.startswith("manifests/"):
            self.backups += 1
        elif (segment := _SEGMENT.fullmatch(key)) and segment[1] > self.last_segment:
            self.last_segment = segment[1]


def skim(store: Store) -> Iterator[Entry]:
    """List the whole store, but only the first page of each cluster's WAL, manifests and other bulk objects."""
    entries = store.list("")
    seen = Counter[str]()
    while (entry := next(entries, None)) is not None:
        yield entry
        if match := _BULK.search(entry.key):
            folder = entry.key[: entry.key.index("/", match.start(1))]
            seen[folder] += 1
            if seen[folder] == _PAGE_SIZE:
                entries = store.list("", after=f"{folder}/~")


def summarize(store: Store, folders: list[str]) -> dict[str, FolderSummary]:
    """Summarize the given folders. Empty ones are left out."""
    return _collect((folder, entry) for folder in folders for entry in store.list(folder))


def folders_of_name(store: Store, namespace: str, cluster: str) -> Iterator[str]:
    """Yield the folders of all clusters that had this name, with one request for each."""
    prefix = f"{namespace}/{cluster}-"
    pattern = re.compile(rf"{re.escape(prefix)}[0-9]{{1,20}}")
    after = prefix
    # A colon sorts after every digit, and a tilde after every name in a folder.
    while (entry := next(store.list(namespace, after=after), None)) and entry.key < f"{prefix}:":
        folder = "/".join(entry.key.split("/")[:2])
        is_new = entry.key != folder and not after.startswith(f"{folder}/")
        if is_new and pattern.fullmatch(folder):
            yield folder
        after = max(entry.key, f"{folder}/~") if is_new else entry.key


def _collect(entries: Iterator[tuple[str, Entry]]) -> dict[str, FolderSummary]:
    summaries: dict[str, FolderSummary] = {}
    for folder, entry in entries:
        summary = summaries.setdefault(folder, FolderSummary(entry.modified, entry.modified))
        summary.add(entry.key.removeprefix(f"{folder}/"), entry)
    return summaries
