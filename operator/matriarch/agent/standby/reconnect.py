"""Reconnect a standby to its upstream on request. If it then cannot stream, `replica_repair.py` takes over."""

from __future__ import annotations

from matriarch.agent.instance import Instance
from matriarch.common.errors import Refused, Unavailable


async def reconnect(instance: Instance) -> None:
    """Resume a paused replay and restart the WAL receiver. Raises MatriarchError if the caller should retry."""
    name = instance.env.instance
    repair = instance.server.repair
    if instance.is_holder or instance.delay:
        raise Refused(f"{name} is the primary or a delayed replica", reason="NotReplica")
    if instance.busy or instance.server_role != "standby":
        raise Refused(f"{name} is {instance.busy or instance.server_role}", reason="Busy")
    # PostgreSQL pauses by itself if a setting is lower than on the primary. Resuming would then crash it.
    if (await repair.replay_status()).paused and not await repair.settings_below_primary():
        await repair.resume_replay()
    if not await repair.restart_receiver():
        raise Unavailable(f"the WAL receiver of {name} did not exit")
