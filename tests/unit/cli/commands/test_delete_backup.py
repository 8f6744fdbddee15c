"""`matriarch delete-backup`: what it deletes, what it refuses, and that it asks."""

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
from tests.unit.support.stored_backups import KEY, SYSTEM, add, ids


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    found = LocalDirectory(LocalStore(path=str(tmp_path)))
    ownership.claim(found, None, SYSTEM, "now")
    return found


@pytest.fixture
def made(store: LocalDirectory) -> list[Manifest]:
    return [add(store, age) for age in (3, 2, 1)]


def delete(store: LocalDirectory, *words: str) -> subprocess.CompletedProcess[str]:
    key = {"BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    return matriarch("delete-backup", "--store", store.address, *words, **key)


def test_the_named_one_goes_and_leaves_a_tombstone(store: LocalDirectory, made: list[Manifest]) -> None:
    done = delete(store, made[0].body.name, "--yes")
    assert (done.returncode, done.stdout) == (0, f"{made[0].body.file} was deleted.\n")
    assert sorted(ids(store)) == sorted(m.body.id for m in made[1:])
    assert store.size(made[0].body.object.path) is None
    assert store.get(catalog.tombstone_key(made[0])) is not None
    done = delete(store, made[0].body.name, "--yes")
    assert (done.returncode, "Traceback" in done.stderr) == (Exit.NOT_FOUND, False)


def test_it_asks_first(store: LocalDirectory, made: list[Manifest]) -> None:
    done = delete(store, made[0].body.id)
    assert (done.returncode, "add --yes" in done.stderr) == (Exit.USAGE, True)  # nobody is there to answer
    assert made[0].body.file in done.stderr
    assert len(ids(store)) == 3


def test_the_last_good_one_stays_unless_it_is_said(store: LocalDirectory, made: list[Manifest]) -> None:
    names = [m.body.name for m in made]
    done = delete(store, *names, "--yes")
    assert (done.returncode, "[LastGoodBackup]" in done.stderr) == (Exit.DEGRADED, True)
    assert len(ids(store)) == 3
    done = delete(store, *names, "--yes", "--last-good", "-o", "json")
    assert set(json.loads(done.stdout)["deleted"]) == {m.body.file for m in made}
    assert ids(store) == []


def test_a_folder_that_is_no_clusters_is_refused(tmp_path: Path) -> None:
    done = matriarch("delete-backup", "latest", "--yes", "--store", str(tmp_path))
    assert (done.returncode, "is not a cluster's directory" in done.stderr) == (Exit.NOT_FOUND, True)
