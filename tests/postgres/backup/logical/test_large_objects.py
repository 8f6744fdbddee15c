"""Large objects that are too big to be hashed whole: they are backed up, and compared all the same."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import asyncpg
import pytest

from matriarch.backup.postgresql.logical import fingerprint
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.repository.manifest_body import LargeObjects
from tests.postgres.backup.bed import Postgres, do_restore, in_loop, local, make_backup

PIECE = 4096
OTHER = [Difference("large objects", "their content differs from the backup")]


@pytest.fixture
def films(source: Postgres, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A database with objects that end within a piece, at the end of one and before any, and one with a hole."""
    monkeypatch.setattr(fingerprint, "LARGEST_WHOLE", 10_000)
    monkeypatch.setattr(fingerprint, "PIECE", PIECE)
    source.sql("CREATE DATABASE films")
    source.sql(
        "SELECT lo_from_bytea(1, decode(repeat('00ff1e', 5000), 'hex')), lo_from_bytea(2, repeat('x', 8192)::bytea)",
        "SELECT lo_from_bytea(3, ''), lo_from_bytea(4, 'begin')",
        "SELECT lo_put(4, 30000, 'end')",
        database="films",
    )
    yield "films"
    source.sql("DROP DATABASE films WITH (FORCE)")


def differences(server: Postgres, database: str, wanted: LargeObjects) -> list[Difference]:
    async def look() -> list[Difference]:
        session = await server.server().connect(database)
        try:
            return await fingerprint.compare(session, tables=(), sequences=(), large_objects=wanted)
        finally:
            await session.close()

    return in_loop(look())


def read(server: Postgres, database: str) -> LargeObjects:
    async def look() -> LargeObjects:
        session = await server.server().connect(database)
        try:
            return await fingerprint.read_large_objects(session)
        finally:
            await session.close()

    return in_loop(look())


def test_they_are_hashed_by_pieces_and_proven_by_a_restore(
    source: Postgres, target: Postgres, tmp_path: Path, films: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = local(tmp_path / "store")
    opened = make_backup(store, source, task={"databases": (films,)})
    kept = opened.details.databases[0].large_objects
    assert (kept.count, kept.piece) == (4, PIECE)
    # Another program may have other limits: the backup's count.
    monkeypatch.undo()
    assert do_restore(store, target, amcheck=False).databases == (films,)
    assert differences(target, films, kept) == []
    for change, back in (
        ("SELECT lo_put(4, 30001, 'N')", "SELECT lo_put(4, 30001, 'n')"),
        ("SELECT lo_put(4, 15000, '!')", "SELECT lo_put(4, 15000, '\\000')"),
        ("SELECT lo_put(2, 8192, 'x')", "SELECT lo_unlink(2), lo_from_bytea(2, repeat('x', 8192)::bytea)"),
        ("SELECT lo_unlink(3), lo_create(5)", "SELECT lo_unlink(5), lo_create(3)"),
    ):
        target.sql(change, database=films)
        assert differences(target, films, kept) == OTHER, change
        target.sql(back, database=films)
        assert differences(target, films, kept) == [], back


def test_backups_that_hashed_them_whole_are_compared_as_they_were_made(
    source: Postgres, films: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fingerprint, "LARGEST_WHOLE", 1 << 20)
    kept = read(source, films)
    assert (kept.count, kept.piece) == (4, None)
    monkeypatch.setattr(fingerprint, "LARGEST_WHOLE", 10_000)
    assert differences(source, films, kept) == []
    source.sql("SELECT lo_put(4, 0, 'B')", database=films)
    assert differences(source, films, kept) == OTHER


@pytest.mark.parametrize(
    "error",
    [
        asyncpg.InternalServerError("invalid memory alloc request size 1073741827"),
        asyncpg.ProgramLimitExceededError("large object read request is too large"),
    ],
)
def test_one_that_outgrew_the_backup_s_way_of_hashing_is_other_content(
    source: Postgres, films: str, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    async def fails(*_: object) -> str:
        raise error

    monkeypatch.setattr(fingerprint, "_hash_large_objects", fails)
    assert differences(source, films, LargeObjects(count=4, hash="0" * 32)) == OTHER
