"""PostgreSQL tools are terminated when they stall, but not during their silent final sync."""

from __future__ import annotations

import sys

import pytest

from matriarch.agent.postgres import tools
from matriarch.common.errors import Unavailable


def _command_printing(line: str) -> list[str]:
    return [sys.executable, "-c", f"import sys, time; print({line!r}, file=sys.stderr, flush=True); time.sleep(2)"]


@pytest.mark.parametrize(
    "line",
    [
        pytest.param("12399/12399 kB (100%), 0/1 tablespace", id="estimated size reached"),
        pytest.param("12345/12399 kB (99%), 1/1 tablespace", id="tables were dropped during the copy"),
        pytest.param("12345/12399 kB (99%), 12/12 tablespaces", id="several"),
    ],
)
async def test_silence_after_complete_copy_is_allowed(line: str) -> None:
    assert (await tools.run(_command_printing(line), stall=1.0)).status == 0


@pytest.mark.parametrize("line", ["12345/12399 kB (99%), 0/1 tablespace", "12345/12399 kB (99%), 1/11 tablespaces"])
async def test_stall_during_copy_terminates_tool(line: str) -> None:
    with pytest.raises(Unavailable, match="made no progress"):
        await tools.run(_command_printing(line), stall=1.0)
