"""The shell's restore_command, with its exit codes for the archive's end and for a failure."""

from __future__ import annotations

import asyncio

import pytest

from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.backup.postgresql.wal_archive.pipe_server import serving_pipes, shell_command

NAME = "000000010000000000000001"


class Answering:
    def __init__(self, result: FetchResult) -> None:
        self._result = result

    async def fetch(self, text: str) -> FetchResult:
        assert text == NAME
        return self._result


@pytest.fixture
def folder(tmp_path):
    (path := tmp_path / "it's 100% {odd}").mkdir()
    return path


async def restore_command(folder) -> int:
    parts = shell_command(folder / "wal").split("%%")
    command = "%".join(part.replace("%f", NAME).replace("%p", "RECOVERYXLOG") for part in parts)
    process = await asyncio.create_subprocess_shell(command, cwd=folder)
    return await asyncio.wait_for(process.wait(), 60)


async def test_fetched_file_is_moved_into_place_despite_a_stale_reply(folder):
    (spooled := folder / NAME).write_text("WAL")
    async with serving_pipes(folder / "wal", Answering(FetchResult("ok", str(spooled)))):
        (folder / "wal.replies").write_text("1 missing for a command that was killed\n")
        assert await restore_command(folder) == 0
    assert {path.name: path.read_text() for path in folder.iterdir()} == {"RECOVERYXLOG": "WAL"}


@pytest.mark.parametrize(
    ("result", "status"),
    [
        (FetchResult("missing", "not in the archive"), 1),
        (FetchResult("no", "damaged\nfile", "ObjectCorrupt"), 200),
        (FetchResult("ok", "a file that has vanished"), 200),
    ],
)
async def test_only_a_missing_file_ends_the_recovery(folder, result, status):
    async with serving_pipes(folder / "wal", Answering(result)):
        assert await restore_command(folder) == status


async def test_recovery_is_aborted_without_a_fetcher(folder):
    assert await restore_command(folder) == 200
