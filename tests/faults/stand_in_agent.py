"""A fake agent that runs the commands that a test sends to `agent.sock`, in a Pod simulated with namespaces.

It talks to the supervisor through the real agent's client, so that both ends are tested together.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from matriarch.agent.heartbeat.client import HeartbeatClient
from matriarch.agent.heartbeat.messages import parse_state
from matriarch.agent.supervisor.client import SupervisorClient
from matriarch.common.errors import MatriarchError


async def main(run: Path) -> None:
    supervisor = await SupervisorClient.connect(str(run / "supervisor.sock"))
    heartbeat = HeartbeatClient(str(run / "heartbeat.sock"))
    views: list[dict[str, Any]] = []

    async def collect() -> None:
        while True:
            view = await heartbeat.next_view(60)
            views.append({"received": heartbeat.received, **asdict(view)})
            del views[:-2000]

    collecting = asyncio.create_task(collect())

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            request = json.loads(line)
            response: dict[str, Any] = {}
            try:
                match request["call"]:
                    case "exit":
                        os._exit(request["status"])
                    case "event":
                        event = await asyncio.wait_for(supervisor.events.get(), request["timeout"])
                        response["result"] = {"type": type(event).__name__, **asdict(event)}
                    case "shell":  # start a subprocess of the agent
                        tool = await asyncio.create_subprocess_exec("/bin/sh", "-c", request["script"])
                        response["result"] = tool.pid
                    case "state":
                        response["result"] = asdict(await supervisor.state())
                    case "beat":
                        sent = parse_state(request["state"])
                        await heartbeat.send(sent)
                        response["result"] = await heartbeat.in_force(sent.sequence, 5)
                    case "views":
                        response["result"] = views
                    case call:
                        response["result"] = await getattr(supervisor, call)(*request.get("arguments", []))
            except (MatriarchError, TimeoutError) as error:
                response["error"] = f"{type(error).__name__}: {error}"
            writer.write(json.dumps(response).encode() + b"\n")
            await writer.drain()

    path = run / "agent.sock"
    path.unlink(missing_ok=True)
    await asyncio.start_unix_server(serve, path)
    await collecting


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
