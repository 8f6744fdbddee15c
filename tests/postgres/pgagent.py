"""Run one agent operation in a separate process, so that tests can kill it at any instant.

python pgagent.py '{"paths": [...], "identity": [...], "settings": {...}, "call": "clone", "upstream": {...}}'
"""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path

from matriarch.agent.postgres.server import Identity, Paths, Server
from matriarch.postgres.config.settings import ServerSettings
from matriarch.postgres.conninfo import Upstream
from tests.postgres.pgbox import Spawner


async def main(task: dict[str, object]) -> None:
    paths = Paths(*(Path(p) for p in task["paths"]))  # type: ignore[attr-defined]  # untyped JSON
    spawner = Spawner(Path(str(task["log"])))
    server = Server(paths, Identity(*task["identity"]), spawner)  # type: ignore[misc,arg-type]  # untyped JSON
    await server.lifecycle.configure(ServerSettings(**task["settings"]))  # type: ignore[arg-type]  # untyped JSON
    await server.datadir.recover_interrupted()
    call = getattr(server.datadir if task["call"] == "initdb" else server.cloning, str(task["call"]))
    upstream = task.get("upstream")
    print(await (call(Upstream(**upstream)) if upstream else call()))  # type: ignore[arg-type]  # untyped JSON


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
