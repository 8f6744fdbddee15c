"""Run a clone or a rewind in an agent process of its own, so that a test can kill it."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from dataclasses import asdict
from pathlib import Path

from matriarch.postgres.conninfo import Upstream
from tests.postgres.pgbox import Member

PROJECT = Path(__file__).parents[3]


async def cloning_agent(member: Member, call: str, upstream: Upstream | None) -> asyncio.subprocess.Process:
    task = {
        "paths": [str(getattr(member.paths, name)) for name in ("volume", "run", "secret", "bin")],
        "identity": list(asdict(member.identity).values()),
        "settings": asdict(member.settings),
        "log": str(member.log),
        "call": call,
        "upstream": asdict(upstream) if upstream else None,
    }
    return await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "tests.postgres.pgagent",
        json.dumps(task),
        cwd=PROJECT,
        env={**os.environ, "PYTHONPATH": "operator:."},
    )
