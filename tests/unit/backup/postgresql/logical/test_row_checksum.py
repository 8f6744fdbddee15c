"""Test that the row checksum matches its definition for any chunking of the stream, and detects every change."""

from __future__ import annotations

import contextlib
import random
import shutil
import tracemalloc
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.dump.copy_text import BackgroundCopyText, CopyText, Rows
from matriarch.backup.postgresql.dump.database import table_from_stream
from matriarch.backup.postgresql.logical.native import LONG, NATIVE, load
from matriarch.backup.postgresql.logical.row_checksum import BLOCK, RowChecksum, plain
from tests.unit.backup.postgresql.dumped_tables import dumped_table

LINE = st.one_of(
    st.binary(max_size=40),
    st.sampled_from([0, 1, 7, 8, 9, LONG - 1, LONG, LONG + 1, 3 * LONG]).map(lambda n: b"x" * n),
).map(lambda line: line.replace(b"\n", b" "))

HEAD = b"--\n-- PostgreSQL database dump\n--\n\nSET x = 1;\nCREATE TABLE public.t (a int);\n\n"


def checksum_of(text: bytes, cuts: list[int] | None = None) -> RowChecksum:
    """Compute the checksum with NumPy, and check that the native code, if built, agrees."""
    with_numpy = in_pieces(RowChecksum(None), text, cuts)
    if NATIVE is not None:
        compiled = in_pieces(RowChecksum(NATIVE), text, cuts)
        assert (compiled.rows, compiled.heads, compiled.digest()) == (
            with_numpy.rows,
            with_numpy.heads,
            with_numpy.digest(),
        )
    return with_numpy


def in_pieces(found: RowChecksum, text: bytes, cuts: list[int] | None) -> RowChecksum:
    at = 0
    for cut in [*sorted(c % (len(text) + 1) for c in cuts or ()), len(text)]:
        found.update(text[at:cut])
        at = cut
    return found


def joined(lines: list[bytes]) -> bytes:
    return b"".join(line + b"\n" for line in lines)


@given(st.lists(LINE, max_size=30), st.lists(st.integers(min_value=0), max_size=6))
def test_checksum_matches_definition_for_any_chunking(lines: list[bytes], cuts: list[int]) -> None:
    found = checksum_of(joined(lines), cuts)
    assert (found.rows, found.digest()) == (len(lines), plain(lines))


@given(
    st.lists(st.one_of(LINE, st.sampled_from([b"COPY a", b"COPY", b"COPY ", b"COPY " + b"x" * LONG])), max_size=30),
    st.lists(st.integers(min_value=0), max_size=6),
)
def test_lines_starting_with_copy_are_counted(lines: list[bytes], cuts: list[int]) -> None:
    assert checksum_of(joined(lines), cuts).heads == sum(line.startswith(b"COPY ") for line in lines)


def test_copy_line_longer_than_buffer_is_counted() -> None:
    assert checksum_of(joined([b"COPY " + b"x" * 3 * BLOCK, b" COPY a"])).heads == 1


def test_copy_text_in_function_body_makes_table_doubtful_or_duplicate() -> None:
    body = b"CREATE FUNCTION f() AS $$\nCOPY public.t (a, b) FROM stdin;\n"
    unterminated = CopyText()
    unterminated.update(body + b"$$;\n" + TEXT)
    rows = unterminated.tables[("public", "t")]
    assert rows is not None
    assert rows.doubtful
    twice = CopyText()
    twice.update(body + b"\\.\n$$;\n" + TEXT)
    assert twice.tables[("public", "t")] is None
    plain_text = CopyText()
    plain_text.update(TEXT)
    assert not any(t.doubtful for t in plain_text.tables.values() if t is not None)


@pytest.mark.parametrize("size", [BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK])
def test_lines_longer_than_buffer_are_checksummed(size: int) -> None:
    lines = [b"a", b"y" * size, b"", b"z" * size, b"b"]
    assert checksum_of(joined(lines)).digest() == plain(lines)


@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
def test_native_code_is_built_if_compiler_is_available(tmp_path: Path) -> None:
    assert NATIVE is not None
    assert load(tmp_path) is None


def test_lines_spanning_several_blocks_are_checksummed() -> None:
    lines = [b"%d\t%s" % (n, b"v" * (n % 40)) for n in range(60_000)]
    found = checksum_of(joined(lines))
    assert (found.rows, found.digest()) == (len(lines), plain(lines))


@given(st.lists(LINE, min_size=1, max_size=20), st.randoms(use_true_random=False))
def test_order_does_not_matter_and_every_change_does(lines: list[bytes], rng: random.Random) -> None:
    digest = checksum_of(joined(lines)).digest()
    mixed = lines[:]
    rng.shuffle(mixed)
    assert checksum_of(joined(mixed)).digest() == digest
    number = rng.randrange(len(lines))
    line = lines[number]
    variants = [
        [*lines, line],
        lines[:number] + lines[number + 1 :],
        [*lines[:number], line + b"\0", *lines[number + 1 :]],
    ]
    if line:
        at = rng.randrange(len(line))
        changed = line[:at] + bytes([line[at] ^ 64]) + line[at + 1 :]
        variants.append([*lines[:number], changed, *lines[number + 1 :]])
    for variant in variants:
        if sorted(variant) != sorted(lines) and not any(b"\n" in text for text in variant):
            assert checksum_of(joined(variant)).digest() != digest


ROWS = [b"1\tone", b"2\t\\N", b"\\N\t\\\\.", b"", b"3\tCOPY public.t (a) FROM stdin;"]
TEXT = (
    HEAD
    + b"COPY public.t (a, b) FROM stdin;\n"
    + joined(ROWS)
    + b"\\.\n\n\n"
    + b'COPY public."T.x ""y" ("A, b", c) FROM stdin;\n\\.\n\n'
    + 'COPY "ä".u (a) FROM stdin;\n1\n\\.\nSELECT 1;\n'.encode()
)


@given(st.lists(st.integers(min_value=0, max_value=len(TEXT)), max_size=8))
def test_tables_are_found_for_any_chunking_of_dump(cuts: list[int]) -> None:
    found = CopyText()
    at = 0
    for cut in [*sorted(cuts), len(TEXT)]:
        found.update(TEXT[at:cut])
        at = cut
    assert found.tables == {
        ("public", "t"): Rows(("a", "b"), 5, plain(ROWS)),
        ("public", 'T.x "y'): Rows(("A, b", "c"), 0, plain([])),
        ("ä", "u"): Rows(("a",), 1, plain([b"1"])),
    }


def test_huge_line_and_single_byte_chunks_are_parsed() -> None:
    found = CopyText()
    text = b"x" * (3 << 20) + b"\n" + TEXT
    found.update(text[: 2 << 20])
    found.update(text[2 << 20 : 3 << 20])
    for at in range(3 << 20, len(text)):
        found.update(text[at : at + 1])
    assert found.tables[("public", "t")] == Rows(("a", "b"), 5, plain(ROWS))


@pytest.mark.parametrize(
    "head", [b"public.t", b"t (a)", b"public.t (a", b"public.t (a,)", b"public.t ()", b"public.T (a)", b"\xff.t (a)"]
)
def test_copy_header_not_in_pg_dump_format_is_ignored(head: bytes) -> None:
    found = CopyText()
    found.update(b"COPY " + head + b" FROM stdin;\n1\n\\.\nCOPY a.b (c) FROM stdin;\n7\n\\.\n")
    assert list(found.tables) == [("a", "b")]


def test_duplicate_table_gets_no_checksum() -> None:
    found = CopyText()
    found.update(TEXT + TEXT)
    assert set(found.tables.values()) == {None}


FOUND = dumped_table("s", "t", ("a", "b"))
STREAMED = Rows(("b", "a"), 5, "0" * 32)


def test_unreliable_stream_checksum_falls_back_to_server() -> None:
    table = table_from_stream(FOUND, STREAMED)
    assert table is not None
    assert (table.columns, table.rows, table.hash) == (("b", "a"), 5, "0" * 32)
    assert table_from_stream(FOUND, None) is None
    assert table_from_stream(dumped_table("s", "t", ("a",)), STREAMED) is None
    assert table_from_stream(dumped_table("s", "t", ("a", "b"), money=True), STREAMED) is None


def test_background_thread_computes_the_checksum() -> None:
    background = BackgroundCopyText()
    for at in range(0, len(TEXT), 5):
        background.update(TEXT[at : at + 5])
    background.finish()
    assert background.found("public", "t") == Rows(("a", "b"), 5, plain(ROWS))


def test_background_error_propagates_to_producer(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise MemoryError("no more")

    monkeypatch.setattr(CopyText, "update", fail)
    background = BackgroundCopyText()
    with contextlib.suppress(MemoryError):
        for _ in range(1000):  # far more than the queue holds
            background.update(b"text")
    with pytest.raises(MemoryError):
        background.finish()


def test_idle_checksums_use_little_memory() -> None:
    """A directory-format backup keeps a checksum for each of up to a thousand tables."""
    tracemalloc.start()
    try:
        checksums = [RowChecksum() for _ in range(100)]
        assert tracemalloc.get_traced_memory()[0] < 1 << 20
    finally:
        tracemalloc.stop()
    assert len(checksums) == 100
