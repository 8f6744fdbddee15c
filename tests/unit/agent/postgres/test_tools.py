"""PostgreSQL's own programs are ended when they stand still, and not while they sync in silence."""

from __future__ import annotations

import sys

import pytest

from matriarch.agent.postgres import tools
from matriarch.common.errors import Unavailable


def _says(line: str) -> list[str]:
    return [sys.executable, "-c", f"import sys, time; print({line!r}, file=sys.stderr, flush=True); time.sleep(2)"]


@pytest.mark.parametrize(
    "line",
    [
        pytest.param("12399/12399 kB (100%), 0/1 tablespace", id="all that was estimated"),
        pytest.param("12345/12399 kB (99%), 1/1 tablespace", id="tables were dropped during the copy"),
        pytest.param("12345/12399 kB (99%), 12/12 tablespaces", id="several"),
    ],
)
async def test_what_is_copied_may_be_synced_in_silence(line: str) -> None:
    assert (await tools.run(_says(line), stall=1.0)).status == 0


@pytest.mark.parametrize("line", ["12345/12399 kB (99%), 0/1 tablespace", "12345/12399 kB (99%), 1/11 tablespaces"])
async def test_what_stands_still_before_is_ended(line: str) -> None:
    with pytest.raises(Unavailable, match="made no progress"):
        await tools.run(_says(line), stall=1.0)
