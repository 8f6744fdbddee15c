"""The recovery bundle: it holds the key sealed and no other secret, and the stand-alone reader restores with it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from matriarch.cli.main import build_app
from matriarch.common.errors import Refused
from matriarch.repository import catalog, ownership
from matriarch.repository.crypto import bundle
from matriarch.repository.crypto.keys import Kek, LocalKey, PrivateKey
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.repository.crypto.decryptor import SCRIPT
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup

PHRASE = "correct horse battery staple"
OFFLINE = PrivateKey(bytes(range(9, 41)))


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    (tmp_path / "store").mkdir()
    found = LocalDirectory(LocalStore(path=str(tmp_path / "store")))
    ownership.claim(found, None, SYSTEM, "now")
    add_backup(found, 2, text=b"SELECT 'older';\n")
    add_backup(found, 1, text=b"SELECT 'newest';\n")
    return found


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MATRIARCH_PASSPHRASE", PHRASE)
    monkeypatch.delenv("BACKUP_ENCRYPTION_KEY", raising=False)


def make_bundle(tmp_path: Path, key: str, *more: str) -> Path:
    (tmp_path / "key").write_text(key)
    out = tmp_path / f"bundle{len(list(tmp_path.iterdir()))}"
    arguments = [
        "keys",
        "bundle",
        str(out),
        "--store",
        str(tmp_path / "store"),
        "--key-file",
        str(tmp_path / "key"),
        *more,
    ]
    result = CliRunner().invoke(build_app(), arguments)
    assert result.exit_code == 0, result.output
    assert out.stat().st_mode & 0o777 == 0o600
    return out


def run_standalone(*arguments: object, phrase: str = PHRASE) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "MATRIARCH_PASSPHRASE": phrase}
    return subprocess.run(
        [sys.executable, "-I", *map(str, arguments)], capture_output=True, text=True, check=False, env=environment
    )


@pytest.mark.parametrize("sealed", ["passphrase", "public key"])
@pytest.mark.parametrize("key", [KEY, PrivateKey(bytes(range(5, 37)))], ids=["key", "pair"])
def test_a_bundle_and_the_store_are_enough(
    tmp_path: Path, store: LocalDirectory, sealed: str, key: LocalKey | PrivateKey
) -> None:
    if isinstance(key, PrivateKey):
        add_backup(store, 0.5, key=key.public, text=b"SELECT 'newest';\n")
    (tmp_path / "offline").write_text(OFFLINE.text)
    (tmp_path / "offline.pub").write_text(OFFLINE.public.text)
    text = key.text if isinstance(key, PrivateKey) else key.secret.hex()
    file = make_bundle(tmp_path, text, *(["--for", str(tmp_path / "offline.pub")] if sealed == "public key" else []))
    for secret in (text, key.secret.hex(), PHRASE):
        assert secret not in file.read_text()
    content = json.loads(file.read_text())
    assert [m["sha256"] for m in content["newest"]] == [m.sha256 for m in catalog.read_catalog(store).manifests]
    # Follow the bundle's instructions: extract the reader from the bundle itself.
    (tmp_path / "reader.py").write_text(content["decryptor"])
    private = ["--private", tmp_path / "offline"] if sealed == "public key" else []
    result = run_standalone(tmp_path / "reader.py", "backup", file, tmp_path / "store", tmp_path / "sql", *private)
    assert result.returncode == 0, result.stderr
    assert (tmp_path / "sql" / "backup.sql").read_bytes() == b"SELECT 'newest';\n"


def test_wrong_passphrase_and_damaged_bundle_are_refused(tmp_path: Path, store: LocalDirectory) -> None:
    file = make_bundle(tmp_path, KEY.secret.hex())
    refused = run_standalone(SCRIPT, "list", file, tmp_path / "store", phrase="wrong" * 3)
    assert (refused.returncode, "wrong passphrase" in refused.stderr) == (1, True)
    content = json.loads(file.read_text())
    for field, value in (
        ("id", "00" * 8),
        ("sealed", {}),
        ("alg", "X25519"),
        ("sealed", {**content["key"]["sealed"], "n": 1 << 30}),
    ):
        file.write_text(json.dumps({**content, "key": {**content["key"], field: value}}))
        assert run_standalone(SCRIPT, "verify", file, tmp_path / "store").returncode == 1, field
    with pytest.raises(Refused, match="shorter"):
        bundle.with_passphrase(KEY.id, KEY.secret, "short")


def test_store_rollback_is_detected(tmp_path: Path, store: LocalDirectory) -> None:
    file = make_bundle(tmp_path, KEY.secret.hex())
    newest, older = catalog.read_catalog(store).manifests
    (tmp_path / "store" / newest.key).unlink()
    note = run_standalone(SCRIPT, "list", file, tmp_path / "store")
    assert note.returncode == 0
    assert f"{newest.key} is in the bundle but not in the store" in note.stderr
    # The bundle's digest exposes a replacement backup, even one made with the right key.
    replacement = add_backup(store, 0, sequence=newest.body.sequence, id=newest.body.id, name=newest.body.name)
    assert replacement.key == newest.key
    refused = run_standalone(SCRIPT, "list", file, tmp_path / "store")
    assert (refused.returncode, "does not match the digest" in refused.stderr) == (1, True)
    assert older.key not in refused.stderr


def test_a_public_key_makes_a_bundle_without_a_key(tmp_path: Path, store: LocalDirectory) -> None:
    file = make_bundle(tmp_path, OFFLINE.public.text)
    assert json.loads(file.read_text())["key"] == {"id": OFFLINE.id, "alg": "X25519", "sealed": None}
    assert run_standalone(SCRIPT, "verify", file, tmp_path / "store").returncode == 1


def test_key_pair_is_never_overwritten(tmp_path: Path) -> None:
    arguments = ["keys", "make", "--private", str(tmp_path / "a"), "--public", str(tmp_path / "b")]
    assert CliRunner().invoke(build_app(), arguments).exit_code == 0
    private = Kek.read(tmp_path / "a")
    public = Kek.read(tmp_path / "b")
    assert isinstance(private, PrivateKey)
    assert private.public == public
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o600
    before = (tmp_path / "a").read_bytes()
    assert CliRunner().invoke(build_app(), arguments).exit_code != 0
    assert (tmp_path / "a").read_bytes() == before
