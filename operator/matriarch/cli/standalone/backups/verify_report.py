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
    def is_intact(self) -> bool:
        if self.broken or self.small or self.wal.damaged or self.wal.unopened or self.reach.recovery.gaps:
            return False
        return all(one.whole for one in self.backups) and all(backup.is_good for backup in self.reach.backups)


def print_report(verification: StoreVerification, *, named: bool) -> None:
    """Print the result. `named` adds the address as a heading, for a folder that was found under a prefix."""
    if named:
        show(f"{verification.address}:")
    if verification.backups:
        rows = [
            (b.name, "sqlite" if b.sqlite else b.kind, b.finished, size(b.stored_size), _state(one, verification))
            for one in verification.backups
            for b in (one.manifest.body,)
        ]
        show(terminal.table(("BACKUP", "TYPE", "FINISHED", "STORED", "STATE"), rows))
    if verification.backups or verification.broken:
        whole = [one for one in verification.backups if one.whole]
        read = size(sum(one.manifest.body.stored_size for one in whole))
        total = len(verification.backups) + len(verification.broken)
        show(f"{len(whole)} of {total} backups are intact: verified every byte of them, {read}.")
    if verification.wal.files:
        whole_files = verification.wal.files - len(verification.wal.damaged.keys() | verification.wal.unopened.keys())
        show(f"{whole_files} of {verification.wal.files} WAL files are intact: verified every byte of them.")
    _print_unchecked(verification)
    for key, reason, means in _damaged(verification):
        note(f"damaged: {key}: {reason} {means[0].upper()}{means[1:]}.")
    print_recovery(verification.reach)


def _state(one: BackupVerification, verification: StoreVerification) -> str:
    if one.fault is not None:
        return f"damaged, cannot be restored: {one.fault}"
    if (failure := verification.failures.get(one.manifest.body.id)) is not None:
        return str(failure)
    if one.unopened is not None:
        return f"not read: {one.unopened}"
    return "Suspect: pages failed their checksums during the backup" if one.manifest.body.suspect else "intact"


def _print_unchecked(verification: StoreVerification) -> None:
    for reason, count in Counter(backup.unopened for backup in verification.backups if backup.unopened).items():
        note(
            f"not checked: the content of {counted(count, 'backup')} is {reason}. For each, the first object matches "
            "the digest in the manifest, and the other objects have the expected sizes."
        )
    for reason, count in Counter(verification.wal.unopened.values()).items():
        note(f"not checked: the content of {count} WAL files is {reason}.")
    if verification.wal.unproven:
        note(
            f"not checked in full: {verification.wal.unproven} unencrypted WAL files were archived before checksums "
            "were added. They decompress and have valid headers."
        )


def _damaged(verification: StoreVerification) -> list[tuple[str, str, str]]:
    """Return the key, error and impact of each damaged object, except the backups already in the table."""
    needs_every_commit = [(one.key, str(one.error), "its backup cannot be restored") for one in verification.broken]
    needs_every_commit += [
        (key, _sentence(reason), _describe_impact(key)) for key, reason in sorted(verification.small.items())
    ]
    for key, reason in sorted(verification.wal.damaged.items()):
        name = _wal_name(key)
        needs_every_commit.append((key, _sentence(reason), describe_loss(name, verification.reach)))
    return needs_every_commit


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


def _sentence(reason: str) -> str:
    return reason if reason.endswith(".") else f"{reason[0].upper()}{reason[1:]}."


def report_json(verification: StoreVerification) -> dict[str, Any]:
    return {
        "store": verification.address,
        "whole": verification.is_intact,
        "backups": [
            {**describe(one.manifest), "whole": one.whole, "fault": one.fault, "notRead": one.unopened}
            | ({"failedCheck": str(failure)} if (failure := verification.failures.get(one.manifest.body.id)) else {})
            for one in verification.backups
        ],
        "damaged": [{"manifest": one.key, "error": str(one.error)} for one in verification.broken],
        "objects": [{"key": key, "error": reason, "means": means} for key, reason, means in _damaged(verification)],
        "wal": {
            "files": verification.wal.files,
            "damaged": sorted(verification.wal.damaged),
            "notRead": len(verification.wal.unopened),
            "withoutChecksum": verification.wal.unproven,
        },
        "recovery": recovery_json(verification.reach),
    }
