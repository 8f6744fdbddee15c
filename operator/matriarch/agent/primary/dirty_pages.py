"""Write dirty pages before a switchover, while clients are still being served.

The shutdown must write whatever clients have dirtied since the last checkpoint began, and is killed if that takes too
long. A long checkpoint is therefore repeated. Each has less to write than the one before, if the disk keeps up.
"""

from __future__ import annotations

import asyncio
import logging

from matriarch.agent.postgres.server import Server
from matriarch.common.errors import Unavailable
from matriarch.decide.instance import checkpoints

log = logging.getLogger(__name__)


async def flush(server: Server, *, stop_wait: float, stall: float, deadline: float) -> int:
    """Run checkpoints until a shutdown should take less than `stop_wait` seconds, and return their number.

    Raise Unavailable if that cannot be reached by `deadline` on the event loop's clock, or if a checkpoint makes no
    progress for `stall` seconds. The server keeps running.
    """
    clock = asyncio.get_running_loop().time
    durations: list[float] = []
    while True:
        begun = clock()
        await server.quorum.checkpoint(timeout=max(round(deadline - begun), stop_wait), stall=stall)
        durations.append(clock() - begun)
        match checkpoints.next_step(durations, stop_wait):
            case "stop":
                return len(durations)
            case "repeat":
                log.info("the checkpoint took %.0f s; running another one before the switchover", durations[-1])
            case "abort":
                raise Unavailable(
                    f"clients change pages faster than the disk writes them: the last of {len(durations)} checkpoints "
                    f"took {durations[-1]:.0f} s, but the shutdown may take only {stop_wait:g} s. The primary is "
                    "unchanged; try again when there are fewer writes"
                )
