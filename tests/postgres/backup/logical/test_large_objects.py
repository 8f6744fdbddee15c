"""Large objects that are too big to hash in one piece are still backed up and compared."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import asyncpg
import pytest

from matriarch.backup.postgresql.logical import fingerprint
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.repository.manifest_body import LargeObjects
from tests.postgres.backup.bed import Postgres, in_loop, local_store, make_backup, restore_backup

PIECE = 4096
CONTENT_DIFFERS = [Difference("large objects", "their content differs from the backup")]


@pytest.fixture
def films(source: Postgres, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A database with large objects that end inside a piece, end at a piece boundary, are empty, or have a hole."""
    monkeypatch.setattr(fingerprint, "MAX_SINGLE_HASH_BYTES", 10_000)
    monkeypatch.setattr(fingerprint, "PIECE_BYTES", PIECE)
    source.sql("CREATE DATABASE films")
    source.sql(
        "SELECT lo_from_bytea(1, decode(repeat('00ff1e', 5000), 'hex')), lo_from_bytea(2, repeat('x', 8192)::bytea)",
        "SELECT lo_from_bytea(3, ''), lo_from_bytea(4, 'begin')",
        "SELECT lo_put(4, 30000, 'end')",
        database="films",
    )
    yield "films"
    source.sql("DROP DATABASE films WITH (FORCE)")


def differences(server: Postgres, database: str, expected: LargeObjects) -> list[Difference]:
    async def run() -> list[Difference]:
        session = await server.server().connect(database)
        try:
            return await fingerprint.compare(session, tables=(), sequences=(), large_objects=expected)
        finally:
            await session.close()

    return in_loop(run())


def read_large_objects(server: Postgres, database: str) -> LargeObjects:
    async def run() -> LargeObjects:
        session = await server.server().connect(database)
        try:
            return await fingerprint.read_large_objects(session)
        finally:
            await session.close()

    return in_loop(run())


def test_large_objects_are_hashed_in_pieces_and_verified_by_a_restore(
    source: Postgres, target: Postgres, tmp_path: Path, films: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = local_store(tmp_path / "store")
    opened = make_backup(store, source, task={"databases": (films,)})
    recorded = opened.details.databases[0].large_objects
    assert (recorded.count, recorded.piece) == (4, PIECE)
    # Another version may have other limits. The comparison uses those recorded in the backup.
    monkeypatch.undo()
    assert restore_backup(store, target, amcheck=False).databases == (films,)
    assert differences(target, films, recorded) == []
    for change, undo in (
        ("SELECT lo_put(4, 30001, 'N')", "SELECT lo_put(4, 30001, 'n')"),
        ("SELECT lo_put(4, 15000, '!')", "SELECT lo_put(4, 15000, '\\000')"),
        ("SELECT lo_put(2, 8192, 'x')", "SELECT lo_unlink(2), lo_from_bytea(2, repeat('x', 8192)::bytea)"),
        ("SELECT lo_unlink(3), lo_create(5)", "SELECT lo_unlink(5), lo_create(3)"),
    ):
        target.sql(change, database=films)
        assert differences(target, films, recorded) == CONTENT_DIFFERS, change
        target.sql(undo, database=films)
        assert differences(target, films, recorded) == [], undo


def test_backup_with_whole_object_hashes_is_compared_the_same_way(
    source: Postgres, films: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fingerprint, "MAX_SINGLE_HASH_BYTES", 1 << 20)
    recorded = read_large_objects(source, films)
    assert (recorded.count, recorded.piece) == (4, None)
    monkeypatch.setattr(fingerprint, "MAX_SINGLE_HASH_BYTES", 10_000)
    assert differences(source, films, recorded) == []
    source.sql("SELECT lo_put(4, 0, 'B')", database=films)
    assert differences(source, films, recorded) == CONTENT_DIFFERS


@pytest.mark.parametrize(
    "error",
    [
        asyncpg.InternalServerError("invalid memory alloc request size 1073741827"),
        asyncpg.ProgramLimitExceededError("large object read request is too large"),
    ],
)
def test_object_that_grew_too_large_to_hash_counts_as_different(
    source: Postgres, films: str, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    async def fails(*_: object) -> str:
        raise error

    monkeypatch.setattr(fingerprint, "_hash_large_objects", fails)
    assert differences(source, films, LargeObjects(count=4, hash="0" * 32)) == CONTENT_DIFFERS
