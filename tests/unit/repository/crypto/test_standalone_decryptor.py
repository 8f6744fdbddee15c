"""docs/recovery/matriarch-decrypt.py: the reader for a day with nothing else, held to the same vectors."""

from __future__ import annotations

import base64
import json
import subprocess
import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from matriarch.repository.crypto.format import seal
from matriarch.repository.crypto.keys import Dek, Kek
from tests.unit.repository.crypto.decryptor import SCRIPT

VECTORS = json.loads((Path(__file__).parent / "backup_format_vectors.json").read_text())


def decrypt(folder: Path, key: bytes, data: bytes) -> subprocess.CompletedProcess[bytes]:
    (folder / "key").write_bytes(key)
    (folder / "object").write_bytes(data)
    # -I: neither this tree nor anything else of ours is importable.
    return subprocess.run(
        [sys.executable, "-I", SCRIPT, "object", folder / "key", folder / "object"], capture_output=True, check=False
    )


@pytest.mark.parametrize("vector", VECTORS, ids=[v["name"] for v in VECTORS])
def test_vectors(vector: dict[str, str], tmp_path: Path) -> None:
    kek = bytes.fromhex(vector["kek"])
    for form in (kek, kek.hex().encode() + b"\n", base64.b64encode(kek), base64.urlsafe_b64encode(kek).rstrip(b"=")):
        done = decrypt(tmp_path, form, bytes.fromhex(vector["object"]))
        assert done.returncode == 0, done.stderr
        assert done.stdout == bytes.fromhex(vector["plain_seed"]) * int(vector["plain_repeat"])
    assert json.loads(done.stderr) == vector["context"]


def test_what_it_refuses(tmp_path: Path) -> None:
    kek = Kek.of(bytes(range(32)))
    dek = Dek.generate()
    whole = seal(dek, {"backup": "x"}, "none", bytes(3 << 20), [kek.wrap(dek)])
    for data in (
        whole[:-1],
        whole[: -(1 << 20) - 16],
        whole + b"\0",
        whole[:50],
        b"",
        b"SELECT 1",
        whole[:-9] + whole[-8:],
    ):
        assert decrypt(tmp_path, kek.secret, data).returncode != 0
    flipped = bytearray(whole)
    for position in (8, 30, 60, 100, len(whole) // 2, len(whole) - 1):
        flipped[position] ^= 1
        assert decrypt(tmp_path, kek.secret, bytes(flipped)).returncode != 0
        flipped[position] ^= 1
    assert decrypt(tmp_path, kek.secret, bytes(flipped)).stdout == bytes(3 << 20)
    refused = decrypt(tmp_path, bytes(32), whole)
    assert refused.stdout == b""
    assert kek.id in refused.stderr.decode()


def reader() -> ModuleType:
    spec = spec_from_file_location("matriarch_decrypt", SCRIPT)
    assert spec is not None
    assert spec.loader is not None
    made = module_from_spec(spec)
    spec.loader.exec_module(made)
    return made


def segments(line: int, *numbers: int) -> list[str]:
    return [f"{line:08X}{n // 256:08X}{n % 256:08X}" for n in numbers]


HISTORY = {3: b"1\t0/6000028\tno recovery target specified\n"}
"""Timeline 3 left the first one in segment 6."""


@pytest.mark.parametrize(
    ("names", "histories", "lost"),
    [
        pytest.param(segments(1, 4, 5, 6), {}, "", id="whole"),
        pytest.param([], {}, "", id="no archive"),
        pytest.param(segments(1, 5, 6), {}, "04", id="right behind the backup"),
        pytest.param([*segments(1, 4, 5), *segments(3, 6, 7)], HISTORY, "", id="over a failover"),
        pytest.param([*segments(1, 4), *segments(3, 6, 7)], HISTORY, "05", id="the old primary never stored one"),
        pytest.param([*segments(1, 4, 5, 6), *segments(3, 7)], HISTORY, "06", id="what was given up is no substitute"),
        pytest.param([*segments(1, 4, 5, 6, 7, 8), *segments(3, 6)], HISTORY, "", id="the old primary went on"),
    ],
)
def test_wal_that_is_missing_behind_a_backup_is_found(names: list[str], histories: dict[int, bytes], lost: str) -> None:
    """PostgreSQL takes the first file that is missing for the end of the archive, and opens."""
    backup = {"body": {"physical": {"timeline": 1, "stop_lsn": "0/4000100"}}}
    said = reader().missing_after(backup, names, histories)
    assert said.partition(" ")[0][-2:] == lost


def test_a_backup_with_damaged_pages_is_taken_only_when_asked_for() -> None:
    script = reader()

    def made(number: int, pages: str) -> dict[str, Any]:
        body = {
            "id": f"{number}",
            "name": f"b{number}",
            "file": "",
            "sequence": number,
            "finished": "",
            "kind": "physical",
        }
        return {"name": f"b{number}", "error": None, "body": {**body, "physical": {"pages": pages}}}

    good = made(1, "passed")
    bad = made(2, "suspect")
    assert script.choose([good, bad], None, False) is good
    assert script.choose([good, bad], None, True) is bad
    assert script.choose([good, bad], "2", True) is bad
    for found, wanted in (([good, bad], "2"), ([bad], None)):
        with pytest.raises(script.Bad, match="damaged"):
            script.choose(found, wanted, False)
