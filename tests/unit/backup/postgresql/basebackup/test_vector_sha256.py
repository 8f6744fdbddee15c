"""The vector SHA-256 agrees with hashlib."""

import hashlib
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.basebackup.vector_sha256 import STREAMS, VectorSha256
from matriarch.backup.postgresql.logical.native import NATIVE

pytestmark = pytest.mark.skipif(NATIVE is None, reason="needs a C compiler")


@given(st.lists(st.integers(0, 40), max_size=5), st.integers())
def test_each_stream_gets_its_own_sha256(block_counts, seed):
    generator = random.Random(seed)
    expected = [hashlib.sha256() for _ in range(STREAMS)]
    digests = VectorSha256()
    for count in block_counts:
        parts = [generator.randbytes(count * 64) for _ in expected]
        digests.update(bytearray().join(parts))
        for digest, part in zip(expected, parts, strict=True):
            digest.update(part)
    assert digests.finish() == [digest.hexdigest() for digest in expected]


def test_partial_blocks_are_refused():
    with pytest.raises(ValueError, match="whole blocks"):
        VectorSha256().update(bytearray(STREAMS * 63))
