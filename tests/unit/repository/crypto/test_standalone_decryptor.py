"""Test docs/recovery/matriarch-decrypt.py, the standalone reader for emergencies, with the product's test vectors."""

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
    # -I makes Matriarch's packages unavailable to the script.
    return subprocess.run(
        [sys.executable, "-I", SCRIPT, "object", folder / "key", folder / "object"], capture_output=True, check=False
    )


@pytest.mark.parametrize("vector", VECTORS, ids=[v["name"] for v in VECTORS])
def test_vectors(vector: dict[str, str], tmp_path: Path) -> None:
    kek = bytes.fromhex(vector["kek"])
    for form in (kek, kek.hex().encode() + b"\n", base64.b64encode(kek), base64.urlsafe_b64encode(kek).rstrip(b"=")):
        result = decrypt(tmp_path, form, bytes.fromhex(vector["object"]))
        assert result.returncode == 0, result.stderr
        assert result.stdout == bytes.fromhex(vector["plain_seed"]) * int(vector["plain_repeat"])
    assert json.loads(result.stderr) == vector["context"]


def test_damaged_object_or_wrong_key_is_refused(tmp_path: Path) -> None:
    kek = Kek.of(bytes(range(32)))
    dek = Dek.generate()
    sealed = seal(dek, {"backup": "x"}, "none", bytes(3 << 20), [kek.wrap(dek)])
    for data in (
        sealed[:-1],
        sealed[: -(1 << 20) - 16],
        sealed + b"\0",
        sealed[:50],
        b"",
        b"SELECT 1",
        sealed[:-9] + sealed[-8:],
    ):
        assert decrypt(tmp_path, kek.secret, data).returncode != 0
    flipped = bytearray(sealed)
    for position in (8, 30, 60, 100, len(sealed) // 2, len(sealed) - 1):
        flipped[position] ^= 1
        assert decrypt(tmp_path, kek.secret, bytes(flipped)).returncode != 0
        flipped[position] ^= 1
    assert decrypt(tmp_path, kek.secret, bytes(flipped)).stdout == bytes(3 << 20)
    refused = decrypt(tmp_path, bytes(32), sealed)
    assert refused.stdout == b""
    assert kek.id in refused.stderr.decode()


def load_script() -> ModuleType:
    spec = spec_from_file_location("matriarch_decrypt", SCRIPT)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def segments(timeline: int, *numbers: int) -> list[str]:
    return [f"{timeline:08X}{n // 256:08X}{n % 256:08X}" for n in numbers]


HISTORY = {3: b"1\t0/6000028\tno recovery target specified\n"}
"""Timeline 3 forked from timeline 1 in segment 6."""


@pytest.mark.parametrize(
    ("names", "histories", "lost"),
    [
        pytest.param(segments(1, 4, 5, 6), {}, "", id="whole"),
        pytest.param([], {}, "", id="no archive"),
        pytest.param(segments(1, 5, 6), {}, "04", id="gap right after the backup"),
        pytest.param([*segments(1, 4, 5), *segments(3, 6, 7)], HISTORY, "", id="over a failover"),
        pytest.param([*segments(1, 4), *segments(3, 6, 7)], HISTORY, "05", id="gap on the old timeline"),
        pytest.param(
            [*segments(1, 4, 5, 6), *segments(3, 7)], HISTORY, "06", id="abandoned segment does not fill a gap"
        ),
        pytest.param([*segments(1, 4, 5, 6, 7, 8), *segments(3, 6)], HISTORY, "", id="old primary wrote past the fork"),
    ],
)
def test_wal_gap_after_backup_is_detected(names: list[str], histories: dict[int, bytes], lost: str) -> None:
    """PostgreSQL would treat the first missing file as the end of the archive, and finish recovery."""
    backup = {"body": {"physical": {"timeline": 1, "stop_lsn": "0/4000100"}}}
    message = load_script().missing_after(backup, names, histories)
    assert message.partition(" ")[0][-2:] == lost


def test_backup_with_damaged_pages_is_chosen_only_on_request() -> None:
    script = load_script()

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
    for found, reference in (([good, bad], "2"), ([bad], None)):
        with pytest.raises(script.Bad, match="damaged"):
            script.choose(found, reference, False)
