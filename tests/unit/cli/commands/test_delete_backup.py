"""`matriarch delete-backup`: deletion, confirmation and refusals."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from matriarch.cli.terminal import Exit
from matriarch.repository import catalog, ownership
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.cli.support import matriarch
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup, backup_ids


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    found = LocalDirectory(LocalStore(path=str(tmp_path)))
    ownership.claim(found, None, SYSTEM, "now")
    return found


@pytest.fixture
def backups(store: LocalDirectory) -> list[Manifest]:
    return [add_backup(store, age) for age in (3, 2, 1)]


def delete(store: LocalDirectory, *args: str) -> subprocess.CompletedProcess[str]:
    key = {"BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    return matriarch("delete-backup", "--store", store.address, *args, **key)


def test_deletes_named_backup_and_leaves_tombstone(store: LocalDirectory, backups: list[Manifest]) -> None:
    result = delete(store, backups[0].body.name, "--yes")
    assert (result.returncode, result.stdout) == (0, f"{backups[0].body.file} was deleted.\n")
    assert sorted(backup_ids(store)) == sorted(m.body.id for m in backups[1:])
    assert store.size(backups[0].body.object.path) is None
    assert store.get(catalog.tombstone_key(backups[0])) is not None
    result = delete(store, backups[0].body.name, "--yes")
    assert (result.returncode, "Traceback" in result.stderr) == (Exit.NOT_FOUND, False)


def test_requires_confirmation(store: LocalDirectory, backups: list[Manifest]) -> None:
    result = delete(store, backups[0].body.id)
    assert (result.returncode, "add --yes" in result.stderr) == (Exit.USAGE, True)  # there is no terminal to prompt on
    assert backups[0].body.file in result.stderr
    assert len(backup_ids(store)) == 3


def test_deleting_last_good_backup_needs_a_flag(store: LocalDirectory, backups: list[Manifest]) -> None:
    names = [m.body.name for m in backups]
    result = delete(store, *names, "--yes")
    assert (result.returncode, "[LastGoodBackup]" in result.stderr) == (Exit.DEGRADED, True)
    assert len(backup_ids(store)) == 3
    result = delete(store, *names, "--yes", "--last-good", "-o", "json")
    assert set(json.loads(result.stdout)["deleted"]) == {m.body.file for m in backups}
    assert backup_ids(store) == []


def test_directory_without_a_cluster_is_refused(tmp_path: Path) -> None:
    result = matriarch("delete-backup", "latest", "--yes", "--store", str(tmp_path))
    assert (result.returncode, "is not a cluster's directory" in result.stderr) == (Exit.NOT_FOUND, True)
