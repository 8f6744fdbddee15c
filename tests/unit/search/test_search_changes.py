"""Keys from pgoutput messages, their visibility, and the results of bulk requests."""

import struct

import pytest

from matriarch.common.errors import Unavailable
from matriarch.search.index import _sort_results
from matriarch.search.pgoutput import Decoder, UnusableSlot
from matriarch.search.rejections import Rejection
from matriarch.search.rows import Document, document_id, have_ended
from matriarch.search.target import authorization

BEGIN = b"B" + struct.pack("!QqI", 900, 0, 77)
COMMIT = b"C" + struct.pack("!BQQq", 0, 900, 950, 0)
RELATION = b"R\0\0\0\1public\0items\0d\0\2" + b"".join(b"\0" + name + bytes(9) for name in (b"note", b"id"))


def encode_column(value):
    """Encode a string as a pgoutput text column. Bytes are already encoded."""
    if isinstance(value, bytes):
        return value
    return b"t" + struct.pack("!I", len(value.encode())) + value.encode()


def row(tag, *values):
    parts = map(encode_column, values)
    return tag + struct.pack("!H", len(values)) + b"".join(parts)


def decoder_after(*messages, key=("id",)):
    decoder = Decoder(key)
    for message in messages:
        decoder.decode(message)
    return decoder


@pytest.mark.parametrize(
    ("change", "keys"),
    [
        (b"I\0\0\0\1" + row(b"N", "x", "é"), {("é",)}),
        (b"U\0\0\0\1" + row(b"K", b"n", "1") + row(b"N", b"u", "2"), {("1",), ("2",)}),
        (b"U\0\0\0\1" + row(b"K", b"n", "toasted") + row(b"N", "x", b"u"), {("toasted",)}),
        (b"D\0\0\0\1" + row(b"O", "x", "3"), {("3",)}),
    ],
)
def test_old_and_new_keys_are_collected(change, keys):
    changes = decoder_after(BEGIN, RELATION, change, COMMIT).take()
    assert (changes.keys, changes.transactions, changes.position) == (keys, {77}, 950)


def test_the_position_never_passes_an_unfinished_transaction():
    decoder = decoder_after(BEGIN, RELATION)
    decoder.advance(2000)
    assert decoder.take().position == 0
    decoder.decode(COMMIT)
    decoder.advance(2000)
    assert decoder.take().position == 2000


def test_a_change_without_the_key_needs_a_copy():
    with pytest.raises(UnusableSlot):
        decoder_after(BEGIN, RELATION, key=("renamed",))
    with pytest.raises(UnusableSlot):
        decoder_after(BEGIN, RELATION, b"D\0\0\0\1" + row(b"K", "x", b"n"))


@pytest.mark.parametrize(
    ("transaction", "snapshot", "expected"),
    [
        (11, "10:13:10,12", True),
        (12, "10:13:10,12", False),
        (13, "13:13:", False),
        (2**32 - 1, f"{2**32 + 5}:{2**32 + 5}:", True),
        (4, f"{2**32 - 1}:{2**32 - 1}:", False),
        (4, f"{2**32 + 4}:{2**32 + 9}:{2**32 + 4}", False),
    ],
)
def test_visibility_survives_the_wraparound(transaction, snapshot, expected):
    assert have_ended([transaction], snapshot) is expected


def test_document_ids():
    assert [document_id(key) for key in (("a,b",), ("a", "b"), ('ü"', ""))] == ["a,b", '["a","b"]', '["ü\\"",""]']


def failed(status, kind, reason=""):
    return {"index": {"status": status, "error": {"type": kind, "reason": reason}}}


def test_results_are_sorted_without_the_content_of_documents():
    documents = [Document(name, b"{}") for name in "abc"]
    rejected = {}
    invalid = failed(400, "parse", "failed to parse field [size] of type [long]. Preview: 'secret'")
    items = [{"delete": {"status": 404}}, failed(429, "busy"), invalid]
    assert _sort_results(documents, items, rejected, {}, skip_newer=False) == [documents[1]]
    assert rejected == {"c": Rejection("parse in field size")}


@pytest.mark.parametrize("item", [failed(400, "index_closed_exception"), failed(403, "block"), failed(409, "conflict")])
def test_a_failure_of_the_index_is_not_a_rejection(item):
    with pytest.raises(Unavailable):
        _sort_results([Document("a", b"{}")], [item], {}, {}, skip_newer=False)


def test_an_api_key_may_end_with_a_line_break(tmp_path):
    assert authorization(tmp_path) == {}
    (tmp_path / "apiKey").write_text("a2V5\n")
    assert authorization(tmp_path) == {"Authorization": "ApiKey a2V5"}
