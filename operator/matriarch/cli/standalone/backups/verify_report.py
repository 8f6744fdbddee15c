"""Format the result of a full store verification as text or JSON."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.backup.postgresql.verify import BackupVerification
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, WalName, parse
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.backup.postgresql.wal_archive.verify import ArchiveVerification
from matriarch.cli import terminal
from matriarch.cli.standalone.backups.recovery_window import describe_loss, print_recovery, recovery_json
from matriarch.cli.standalone.context import describe
from matriarch.cli.terminal import note, show
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.decide.backup.failed_checks import FailedCheck
from matriarch.repository.manifest_index import BrokenManifest
from matriarch.repository.ownership import OWNER


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreVerification:
    """The result for one cluster's folder. `small` maps the keys of faulty metadata objects to their errors."""

    address: str
    backups: tuple[BackupVerification, ...]
    broken: tuple[BrokenManifest, ...]
    small: Mapping[str, str]
    wal: ArchiveVerification
    reach: Restorable
    failures: Mapping[str, FailedCheck]
    """By backup ID, the failed restores and drills, which reading a backup cannot refute."""

    @property
    def well(self) -> bool:
        if self.broken or self.small or self.wal.damaged or self.wal.unopened or self.reach.recovery.gaps:
            return False
        return all(one.whole for one in self.backups) and all(backup.is_good for backup in self.reach.backups)


def print_report(found: StoreVerification, *, named: bool) -> None:
    """Print the result. `named` adds the address as a heading, for a folder that was found under a prefix."""
    if named:
        show(f"{found.address}:")
    if found.backups:
        rows = [
            (b.name, "sqlite" if b.sqlite else b.kind, b.finished, size(b.stored_size), _state(one, found))
            for one in found.backups
            for b in (one.manifest.body,)
        ]
        show(terminal.table(("BACKUP", "TYPE", "FINISHED", "STORED", "STATE"), rows))
    if found.backups or found.broken:
        whole = [one for one in found.backups if one.whole]
        read = size(sum(one.manifest.body.stored_size for one in whole))
        total = len(found.backups) + len(found.broken)
        show(f"{len(whole)} of {total} backups are intact: verified every byte of them, {read}.")
    if found.wal.files:
        whole_files = found.wal.files - len(found.wal.damaged.keys() | found.wal.unopened.keys())
        show(f"{whole_files} of {found.wal.files} WAL files are intact: verified every byte of them.")
    _print_unchecked(found)
    for key, why, means in _damaged(found):
        note(f"damaged: {key}: {why} {means[0].upper()}{means[1:]}.")
    print_recovery(found.reach)


def _state(one: BackupVerification, found: StoreVerification) -> str:
    if one.fault is not None:
        return f"damaged, cannot be restored: {one.fault}"
    if (failure := found.failures.get(one.manifest.body.id)) is not None:
        return str(failure)
    if one.unopened is not None:
        return f"not read: {one.unopened}"
    return "Suspect: pages failed their checksums during the backup" if one.manifest.body.suspect else "intact"


def _print_unchecked(found: StoreVerification) -> None:
    for why, count in Counter(one.unopened for one in found.backups if one.unopened).items():
        note(
            f"not checked: the content of {counted(count, 'backup')} is {why}. For each, the first object matches the "
            "digest in the manifest, and the other objects have the expected sizes."
        )
    for why, count in Counter(found.wal.unopened.values()).items():
        note(f"not checked: the content of {count} WAL files is {why}.")
    if found.wal.unproven:
        note(
            f"not checked in full: {found.wal.unproven} unencrypted WAL files were archived before checksums "
            "were added. They decompress and have valid headers."
        )


def _damaged(found: StoreVerification) -> list[tuple[str, str, str]]:
    """Return the key, error and impact of each damaged object, except the backups already in the table."""
    all_of_it = [(one.key, str(one.error), "its backup cannot be restored") for one in found.broken]
    all_of_it += [(key, _sentence(why), _describe_impact(key)) for key, why in sorted(found.small.items())]
    for key, why in sorted(found.wal.damaged.items()):
        name = _wal_name(key)
        all_of_it.append((key, _sentence(why), describe_loss(name, found.reach)))
    return all_of_it


def _wal_name(key: str) -> WalName:
    name = parse(key.rpartition("/")[2].removesuffix(ENCRYPTED).removesuffix(PLAIN))
    assert name is not None  # the listing contains only valid WAL names
    return name


def _describe_impact(key: str) -> str:
    if key == OWNER:
        return (
            "manual restores still work, but nothing is written to this store and no WAL is read until the file "
            "is repaired"
        )
    if key.startswith("keys/"):
        return "the added key cannot decrypt anything through this slot; add it again with `matriarch keys rotate`"
    return "it belongs to a deleted backup, so no restorable data is lost"


def _sentence(why: str) -> str:
    return why if why.endswith(".") else f"{why[0].upper()}{why[1:]}."


def report_json(found: StoreVerification) -> dict[str, Any]:
    return {
        "store": found.address,
        "whole": found.well,
        "backups": [
            {**describe(one.manifest), "whole": one.whole, "fault": one.fault, "notRead": one.unopened}
            | ({"failedCheck": str(failure)} if (failure := found.failures.get(one.manifest.body.id)) else {})
            for one in found.backups
        ],
        "damaged": [{"manifest": one.key, "error": str(one.error)} for one in found.broken],
        "objects": [{"key": key, "error": why, "means": means} for key, why, means in _damaged(found)],
        "wal": {
            "files": found.wal.files,
            "damaged": sorted(found.wal.damaged),
            "notRead": len(found.wal.unopened),
            "withoutChecksum": found.wal.unproven,
        },
        "recovery": recovery_json(found.reach),
    }
