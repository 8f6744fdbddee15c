"""Derive PostgreSQL's settings from the cluster's configuration and the container's limits, and apply them."""

from __future__ import annotations

import contextlib
import logging
import os
import time
from pathlib import Path
from typing import get_args

from matriarch.agent.instance import Instance
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.logical_slots import synchronized_voters
from matriarch.postgres.config.preload import (
    GATE_LIBRARY,
    JSON_LOG,
    PAUSE_JOBS,
    SPACE_GUARD,
    SYNC_WAIT,
    GateMode,
    split_by_presence,
)
from matriarch.postgres.config.settings import ServerSettings
from matriarch.postgres.conninfo import slot_name

log = logging.getLogger(__name__)

VOLUME = "/var/lib/matriarch"
LIMITS = ("/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes")
NO_LIMIT = 1 << 50
STORE_OUTAGE_SECONDS = 60.0


def server_settings(instance: Instance, names: str, *, gate: GateMode) -> ServerSettings:
    """Return the settings for the next start or reload. `names` is the `synchronous_standby_names` for a start."""
    config = instance.config
    assert config is not None
    libraries = _libraries(instance.server.handle.library_dir)
    preload, missing = split_by_presence(config.preload, libraries)
    preload += split_by_presence([JSON_LOG, SPACE_GUARD], libraries)[0]
    instance.report.warnings.pop("libraries", None)
    if missing:
        instance.report.warnings["libraries"] = _missing_libraries_warning(missing)
    voters = synchronized_voters(instance.lease) if instance.lease else ()
    # The gate does not stop background workers. What they wrote after a Restore's safety backup would be lost.
    paused_jobs = PAUSE_JOBS if config.closed_by else {}
    return ServerSettings(
        parameters={**config.parameters, **paused_jobs},
        standby_names=names,
        preload=preload,
        memory=_memory_limit(),
        volume=instance.volume.space.size_bytes or _volume_size(),
        standby_slots=tuple(slot_name(voter.instance) for voter in voters),
        delay=config.delays.get(instance.env.instance, 0),
        feedback=instance.sends_feedback,
        read_only=instance.volume.space.writes_stopped,
        reserved_bytes=instance.volume.space.reserved_bytes,
        summarize=instance.settings.summarizer_enabled,
        superuser_access=config.superuser_access,
        client_rules=config.client_rules,
        use_archive_timeout=may_switch_segments(instance),
        archive="on" if config.archive is not None else "ready" if config.archive_ready else "off",
        gate=gate,
    )


async def apply_config(instance: Instance, names: str, *, gate: GateMode) -> None:
    """Apply the current configuration and the state of the connection gate to PostgreSQL. Raises Unavailable."""
    async with instance.settings.lock:
        await _apply(instance, names, gate)


async def apply_before_start(instance: Instance, names: str, *, gate: GateMode) -> None:
    """Apply the configuration before a start, regardless of what was applied earlier."""
    instance.settings.applied = None
    await apply_config(instance, names, gate=gate)


async def _apply(instance: Instance, names: str, gate: GateMode) -> None:
    config = instance.config
    if config is None:
        return
    if gate == "open" and config.closed_by:
        gate = "closed"
    space = instance.volume.space
    local_state = (
        space.size_bytes,
        space.writes_stopped,
        instance.settings.summarizer_enabled,
        instance.sends_feedback,
        may_switch_segments(instance),
    )
    desired = (config, gate, *local_state)
    if instance.settings.applied == desired and not instance.server.handle.limits_raised:
        return
    with_other_gate = [(config, mode, *local_state) for mode in get_args(GateMode) if mode != gate]
    only_gate_changed = instance.settings.applied in with_other_gate
    instance.settings.applied = None  # so that a failure below is retried
    if only_gate_changed:  # fast path: clients must not wait for a full reconfiguration
        await instance.server.lifecycle.set_gate(gate)
    else:
        await instance.server.lifecycle.configure(server_settings(instance, names, gate=gate))
    if gate == "closed":
        await _disconnect_clients(instance)
    instance.gate.closed_by = config.closed_by if gate == "closed" else ""
    instance.settings.applied = desired


async def _disconnect_clients(instance: Instance) -> None:
    """Terminate all client sessions. This is best effort on a standby, which takes no writes and has other work."""
    try:
        await instance.server.following.disconnect_clients()
    except Unavailable as e:
        if instance.server_role == "primary":
            raise
        log.info("%s", e)


def may_switch_segments(instance: Instance) -> bool:
    """Return whether partly filled WAL segments should be closed for the archive.

    They should not while archiving fails or writes are stopped. A server could then accumulate 30 GiB of segments a day
    that cannot be removed.
    """
    if instance.volume.space.writes_stopped:
        return False
    archive_status = instance.volume.archive or {}
    # An error stays set until a file is stored.
    failing = archive_status.get("failing_since") if archive_status.get("pending") else None
    return failing is None or time.time() - float(failing) < STORE_OUTAGE_SECONDS


def _libraries(folder: Path) -> list[str]:
    with contextlib.suppress(OSError):
        return [file.name for file in folder.iterdir() if file.suffix == ".so"]
    return []


def _missing_libraries_warning(missing: tuple[str, ...]) -> str:
    text = f"the image lacks {', '.join(missing)}, so PostgreSQL runs without that support"
    if SYNC_WAIT in missing:
        text += "; a commit whose wait for replication is cancelled reports success with a warning"
    if GATE_LIBRARY in missing:
        text += "; clients are rejected instead of held while a new primary gets ready"
    return text


def _memory_limit() -> int:
    """Return the container's memory limit in bytes, or 0 if there is none (cgroup v1 reports a huge number then)."""
    for path in LIMITS:
        with contextlib.suppress(OSError, ValueError):
            limit = int(Path(path).read_text())
            return limit if limit < NO_LIMIT else 0
    return 0


def _volume_size() -> int:
    with contextlib.suppress(OSError):
        stat = os.statvfs(VOLUME)
        return stat.f_blocks * stat.f_frsize
    return 0
