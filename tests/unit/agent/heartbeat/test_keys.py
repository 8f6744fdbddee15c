"""Key rotation disconnects no member, although members receive the new key at different times."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.heartbeat.keys import HeartbeatKeys

OLD = b"a" * 32
NEW = b"b" * 32


def test_old_and_new_keys_overlap_during_rotation(tmp_path: Path) -> None:
    file = tmp_path / "heartbeat.key"
    file.write_text(OLD.hex() + "\n")
    keys = HeartbeatKeys(str(file))
    assert keys.signing_key(0) is None
    assert keys.accepted(0) == ()
    assert keys.read(0) == ""
    assert keys.signing_key(0) == OLD
    file.write_text(NEW.hex())
    assert keys.read(10 * SECOND) == ""
    assert keys.read(11 * SECOND) == ""  # rereading does not restart the rotation
    assert keys.signing_key(11 * SECOND) == OLD  # others may not have the new one yet
    assert keys.accepted(11 * SECOND) == (NEW, OLD)
    assert keys.signing_key(190 * SECOND) == NEW
    assert keys.accepted(190 * SECOND) == (NEW, OLD)
    assert keys.accepted(610 * SECOND) == (NEW,)


@pytest.mark.parametrize("text", ["", "xyz", "ab" * 31, "ab" * 33, None])
def test_unreadable_key_file_keeps_previous_key(tmp_path: Path, text: str | None) -> None:
    file = tmp_path / "heartbeat.key"
    file.write_text(OLD.hex())
    keys = HeartbeatKeys(str(file))
    keys.read(0)
    if text is None:
        file.unlink()
    else:
        file.write_text(text)
    assert str(file) in keys.read(SECOND)
    assert keys.signing_key(SECOND) == OLD
    assert keys.accepted(SECOND) == (OLD,)
