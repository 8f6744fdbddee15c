"""A key means the same however an editor or a shell stored it, for the engine and for the standalone decryptor."""

from __future__ import annotations

import base64
import runpy

import pytest

from dev.host import PROJECT
from matriarch.common.errors import Refused
from matriarch.repository.crypto.keys import Dek, Kek, LocalKey, open_slots
from matriarch.settings.backup import parse_key, stored_key

SECRET = bytes(range(100, 132))
TEXT = "0123456789abcdefghijklmnopqrstuv"
LINES = [TEXT, TEXT[:31], TEXT[:30], SECRET.hex(), base64.b64encode(SECRET).decode()]
DECRYPTOR = runpy.run_path(str(PROJECT / "docs/recovery/matriarch-decrypt.py"))


def files(line):
    endings = ("", "\n", "\r\n", "\r")
    encodings = ("utf-8", "utf-8-sig", "utf-16")
    return [(line + ending).encode(encoding) for ending in endings for encoding in encodings]


def by_variable(content):
    """Read the key as `"$(cat FILE)"` passes it."""
    return parse_key(stored_key(content.rstrip(b"\n").decode(errors="surrogateescape")))


@pytest.mark.parametrize("line", LINES)
def test_every_spelling_opens_what_any_other_wrote(line, tmp_path):
    keys = [Kek.parse(content, origin="x") for content in files(line)]
    keys += [by_variable(content) for content in files(line) if b"\0" not in content]
    keys += [LocalKey(content) for content in files(line) if len(content) == 32]  # as release 0.3.0 read them
    dek = Dek.generate()
    for slot in [key.wrap(dek) for key in set(keys)]:
        assert all(open_slots(dek.id, [slot], [key], what="x") == dek for key in keys)
        for content in files(line):
            (tmp_path / "key").write_bytes(content)
            found = DECRYPTOR["read_key"](tmp_path / "key", None).for_slot(slot)
            assert found.unwrap(slot, "slot", dek.id) == dek.secret


@pytest.mark.parametrize("line", LINES)
def test_a_file_and_its_variable_have_the_same_key_id(line):
    content = f"{line}\n".encode()
    assert Kek.parse(content, origin="x").id == by_variable(content).id


@pytest.mark.parametrize("content", [TEXT[:29].encode(), b"short\n", bytes(range(31)), SECRET.hex()[:63].encode()])
def test_a_truncated_key_is_refused(content):
    with pytest.raises(Refused) as error:
        Kek.parse(content, origin="x")
    assert error.value.reason == "BadKey"
