"""The agent chooses PostgreSQL's programs by the version of the data, and by the spec for new data."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.agent.postgres.facts import Identity, Paths
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.common.errors import Refused
from matriarch.postgres.version import MajorVersion, major_version


@pytest.fixture
def handle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServerHandle:
    monkeypatch.setattr(MajorVersion, "bin_dir", property(lambda major: tmp_path / str(major)))
    for folder in ("17", "18", "pgdata"):
        (tmp_path / folder).mkdir()
    handle = ServerHandle(Paths(volume=tmp_path), Identity("", "", "", "", ""), None)
    handle.spec_version = major_version("18")
    return handle


@pytest.mark.parametrize(("on_disk", "expected"), [(None, "18"), ("17\n", "17"), ("18\n", "18"), ("\0\0", "18")])
def test_programs_match_the_data(handle: ServerHandle, on_disk: str | None, expected: str) -> None:
    if on_disk is not None:
        (handle.paths.pgdata / "PG_VERSION").write_text(on_disk)
    handle.read_data_version()
    assert Path(handle.tool("postgres")).parent.name == expected
    assert Path(handle.tool("pg_basebackup", for_new_data=True)).parent.name == "18"


def test_an_image_without_the_version_is_refused(handle: ServerHandle, tmp_path: Path) -> None:
    (tmp_path / "18").rmdir()
    with pytest.raises(Refused) as refusal:
        handle.tool("initdb")
    assert refusal.value.reason == "UnsupportedVersion"
