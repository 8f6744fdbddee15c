"""The comparison in several threads agrees with plain SHA-256."""

import hashlib

import pytest

from matriarch.repository import parallel_sha256
from matriarch.repository.parallel_sha256 import CheckpointedSha256


def pieces(data, size):
    return [data[start : start + size] for start in range(0, len(data), size)]


@pytest.mark.parametrize("size", [0, 3, 4, 12, 13, 40])
def test_only_the_same_bytes_match(monkeypatch, size):
    monkeypatch.setattr(parallel_sha256, "SEGMENT", 4)
    monkeypatch.setattr(parallel_sha256, "MAX_STATES", 8)
    data = bytes(range(size))
    digest = CheckpointedSha256()
    for piece in pieces(data, 7):
        digest.update(piece)

    assert digest.hexdigest() == hashlib.sha256(data).hexdigest()
    assert all(digest.matches(pieces(data, length), 2) for length in (1, 4, 9))
    assert not digest.matches([data, b"\0"], 2)
    for at in range(size):
        assert not digest.matches(pieces(data[:at], 5), 2)
        assert not digest.matches(pieces(data[:at] + b"\xff" + data[at + 1 :], 5), 2)
