"""Test that the text digest follows its documented definition for any chunking."""

from __future__ import annotations

import hashlib
import zlib

import pytest

from matriarch.repository.pipeline import TextDigest


@pytest.mark.parametrize("size", [0, 1, (1 << 20) - 1, 1 << 20, (1 << 20) + 1, 3 << 20])
@pytest.mark.parametrize("cut", [1 << 16, 700_001, 5 << 20])
def test_digest_is_sha256_over_crc32_of_each_mib(size: int, cut: int) -> None:
    text = bytes(range(251)) * (size // 251 + 1)
    text = text[:size]
    sums = b"".join(zlib.crc32(text[at : at + (1 << 20)]).to_bytes(4, "big") for at in range(0, size, 1 << 20))
    root = TextDigest()
    for at in range(0, size, cut):
        root.update(text[at : at + cut])
        root.hexdigest()  # reading the digest must not change its state
    assert root.hexdigest() == hashlib.sha256(sums).hexdigest()
