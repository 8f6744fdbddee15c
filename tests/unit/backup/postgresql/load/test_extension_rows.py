"""The order in which a restore loads the rows of extensions' tables and of users' tables."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from matriarch.backup.postgresql.load import extension_rows
from matriarch.backup.postgresql.load.extension_rows import RowFinder, reorder
from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason


def copy(table: str, rows: str = "1\n") -> str:
    return f"\n\n--\n-- Data for Name: t; Type: TABLE DATA\n--\n\nCOPY {table} (i) FROM stdin;\n{rows}\\.\n"


PARTS = {
    "postgis": "CREATE EXTENSION IF NOT EXISTS postgis WITH SCHEMA public;\n",
    "tables": '\nCREATE TABLE public.a (i int);\nCREATE UNLOGGED TABLE public."b ""c" (i int);\n',
    "a": copy("public.a", "COPY x.y (i) FROM stdin;\n"),
    "b": copy('public."b ""c"'),
    "config": copy("x.config"),
    "child": copy("x.child"),
    "empty": copy("x.empty", ""),
    "huge": copy("x.huge", "1\n" * 500),
    "srids": copy("public.spatial_ref_sys"),
    "large": 'COPY "public"."a" ("i") FROM stdin;\n1\n\\.\n',
    "index": "\nCREATE INDEX i ON public.a (i);\n\n-- complete\n",
    "unknown": "\\connect other\n",
}


def dump(names: str) -> bytes:
    return "".join(PARTS[name] for name in names.split()).encode()


def pieces(text: bytes, size: int) -> Iterator[memoryview]:
    return (memoryview(text[at : at + size]) for at in range(0, len(text), size))


@pytest.mark.parametrize("size", [1, 7, 10_000])
@pytest.mark.parametrize(
    ("written", "loaded"),
    [
        ("tables a config b child index", "tables config child a b index"),
        ("tables config a child", "tables config child a"),
        ("tables a empty b large index", "tables a empty b large index"),
        ("postgis tables a config srids b", "postgis srids tables config a b"),
        ("postgis tables a config huge child srids", "postgis srids tables config a huge child"),
        ("tables a config unknown child", "tables config a unknown child"),
    ],
)
def test_order(written: str, loaded: str, size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(extension_rows, "MAX_BYTES", 500)
    moved = RowFinder().find(pieces(dump(written), size))
    assert b"".join(reorder(pieces(dump(written), size), moved)) == dump(loaded)


def test_damage_in_the_store_is_raised() -> None:
    def damaged() -> Iterator[memoryview]:
        yield memoryview(dump("tables a"))
        raise Corrupt("altered", reason=Reason.OBJECT_CORRUPT)

    with pytest.raises(Corrupt, match="altered"):
        RowFinder().find(damaged())


def test_an_endless_statement_is_not_kept_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(extension_rows, "_MAX_STATEMENT", 100)
    text = pieces(b"SELECT '" + b"x" * 10_000, 10)
    assert RowFinder().find(text) == []
    assert sum(map(len, text)) > 9_000
