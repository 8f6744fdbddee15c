"""Format the result of a full store verification as text or JSON."""

from __future__ import annotations

from collections import Counter
from typing import Any

from matriarch.backup.postgresql.verify import BackupVerification
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, WalName, parse
from matriarch.cli import terminal
from matriarch.cli.standalone.backups.recovery_window import describe_loss, print_recovery, recovery_json
from matriarch.cli.standalone.backups.sqlite_chains import chain_json, print_chains
from matriarch.cli.standalone.context import describe
from matriarch.cli.terminal import show
from matriarch.common.console import note
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.decide.sqlite.pages import format_time
from matriarch.local.verification import StoreVerification
from matriarch.repository.ownership import OWNER


def print_report(verification: StoreVerification, *, named: bool) -> None:
    """Print the result. `named` adds the address as a heading, for a folder that was found under a prefix."""
    if named:
        show(f"{verification.address}:")
    if verification.backups:
        rows = [_backup_row(result, verification) for result in verification.backups]
        show(terminal.table(("BACKUP", "TYPE", "FINISHED", "STORED", "STATE"), rows))
    if verification.backups or verification.broken:
        intact = [result for result in verification.backups if result.whole]
        read = size(sum(result.manifest.body.stored_size for result in intact))
        total = len(verification.backups) + len(verification.broken)
        show(f"{len(intact)} of {total} backups are intact: verified every byte of them, {read}.")
    if verification.chains:
        print_chains(_chains_json(verification))
        verified = sum(len(result.chain.intact) for result in verification.chains)
        listed = sum(len(result.chain.change_sets) for result in verification.chains)
        show(f"{verified} of {listed} change sets can be restored: verified every byte of them.")
    if verification.wal.files:
        intact_files = verification.wal.files - len(verification.wal.damaged.keys() | verification.wal.unopened.keys())
        show(f"{intact_files} of {verification.wal.files} WAL files are intact: verified every byte of them.")
    _print_unchecked(verification)
    for key, reason, impact in _damaged(verification):
        note(f"damaged: {key}: {reason} {_capitalized(impact)}.")
    if verification.loss:
        note(f"lost: {verification.loss}")
    print_recovery(verification.restorable)


def _backup_row(result: BackupVerification, verification: StoreVerification) -> tuple[str, ...]:
    body = result.manifest.body
    kind = "sqlite" if body.sqlite else body.kind
    return body.name, kind, body.finished, size(body.stored_size), _state(result, verification)


def _state(result: BackupVerification, verification: StoreVerification) -> str:
    if result.fault is not None:
        return f"damaged, cannot be restored: {result.fault}"
    if (failure := verification.failures.get(result.manifest.body.id)) is not None:
        return str(failure)
    if result.unopened is not None:
        return f"not read: {result.unopened}"
    return "Suspect: pages failed their checksums during the backup" if result.manifest.body.suspect else "intact"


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
    objects = [(broken.key, str(broken.error), "its backup cannot be restored") for broken in verification.broken]
    objects += [
        (key, _sentence(reason), _describe_impact(key)) for key, reason in sorted(verification.damaged_metadata.items())
    ]
    for key, reason in sorted(verification.wal.damaged.items()):
        name = _wal_name(key)
        objects.append((key, _sentence(reason), describe_loss(name, verification.restorable)))
    for result in verification.chains:
        if result.chain.bad_key is not None and result.fault is not None:
            until = result.chain.restorable_until
            impact = f"its chain can be restored only up to {format_time(until)}" if until else "its chain is lost"
            objects.append((result.chain.bad_key, result.fault, f"{impact}; a running `serve` starts a new one"))
    return objects


def _chains_json(verification: StoreVerification) -> list[dict[str, Any]]:
    return [row for each in verification.chains for row in chain_json(each.backup, each.chain, each.chain.periods)]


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
    return reason if reason.endswith(".") else f"{_capitalized(reason)}."


def _capitalized(text: str) -> str:
    return text[0].upper() + text[1:]


def _backup_json(result: BackupVerification, verification: StoreVerification) -> dict[str, Any]:
    document = {**describe(result.manifest), "whole": result.whole, "fault": result.fault, "notRead": result.unopened}
    if failure := verification.failures.get(result.manifest.body.id):
        document["failedCheck"] = str(failure)
    return document


def report_json(verification: StoreVerification) -> dict[str, Any]:
    return {
        "store": verification.address,
        "whole": verification.is_intact,
        "backups": [_backup_json(result, verification) for result in verification.backups],
        "damaged": [{"manifest": broken.key, "error": str(broken.error)} for broken in verification.broken],
        "objects": [{"key": key, "error": reason, "means": impact} for key, reason, impact in _damaged(verification)],
        **({"lost": verification.loss} if verification.loss else {}),
        **({"chains": _chains_json(verification)} if verification.chains else {}),
        "wal": {
            "files": verification.wal.files,
            "damaged": sorted(verification.wal.damaged),
            "notRead": len(verification.wal.unopened),
            "withoutChecksum": verification.wal.unproven,
        },
        "recovery": recovery_json(verification.restorable),
    }
