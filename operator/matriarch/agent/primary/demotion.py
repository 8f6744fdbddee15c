"""The ways a primary gives up its role: by switchover, by fencing itself, or by being deposed by a new Lease holder.

"Fenced" is final. It is written to disk first, and reported only when no PostgreSQL process is left (S11) or, after a
clean shutdown, none that could acknowledge commits or serve reads.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from functools import partial
from itertools import pairwise

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.election.transitions import log_transition
from matriarch.agent.instance import Instance
from matriarch.agent.primary import dirty_pages, last_segment, poolers, switchover_routing
from matriarch.agent.primary.logical_slots import await_copies
from matriarch.agent.replica_cluster import role_changes
from matriarch.agent.volume.summarizer import disable_for_shutdown
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.election import DEFAULT_PRIORITY, LONG_REPLAY, REPLAYED_ALIKE
from matriarch.decide.ha.lease import CleanStop, LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import standby_names
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.standby_names import UNSATISFIABLE

log = logging.getLogger(__name__)

CHECKPOINT_WAIT = 60.0
"""Seconds for the checkpoint before a restart. Before a switchover, only the time without progress counts."""
FLUSH_WAIT = 1500.0
"""Seconds for all checkpoints before a switchover: enough to write the largest default `shared_buffers` at 50 MB/s."""
LAST_CHECKPOINT_WAIT = 25.0
"""The checkpoint timeout in a terminating Pod. With `STOP_WAIT` and the other steps it must fit the grace period."""
STOP_WAIT = 15.0
"""A fast shutdown waits for its WAL senders. A hung one must not delay the switchover for longer than this."""
EXIT_WAIT = 2.0
"""Seconds for PostgreSQL to exit after its last WAL record, while extensions save their state."""
NEEDED_EXIT_WAIT = 0.5
"""The same, when the new primary cannot accept clients until this instance is its replica."""
REPLAY_WAIT = 10.0
"""Seconds for a switchover target with replay lag to catch up, while clients are still being served."""
MAX_REPLAY_SECONDS = 0.5
"""A target that needs longer to replay is lagging. After the shutdown it has 1 s (`role.SWITCHOVER_GRACE`) for the
rest.
"""
SLOW_PAUSE = SECOND // 2
"""After a longer pause of the poolers, the target's hold on new clients and the read of the Lease are renewed."""
ROUTES_WAIT = 5.0
"""The longest wait for kube-proxy to become idle.

A rolling update starts a switchover when the last replica is back, which is also when the read Services change.
"""


async def kill_postgres(instance: Instance) -> bool:
    """SIGKILL all PostgreSQL processes and wait for them to exit. Return False if some are blocked on the disk."""
    with instance.intentional_stop():
        try:
            gone = await instance.supervisor.kill_others(5.0)
        except Unavailable:
            gone = False
        if gone:
            instance.server_role = "stopped"
            instance.postgres.status = None
            instance.standby.following = None
            instance.report.warnings.clear()  # they referred to the server that was killed
        return gone


async def handle_postgres_exit(instance: Instance, status: int | None) -> None:
    """Handle a crash of PostgreSQL. Fence if an election is possible, and otherwise let the main loop restart it.

    Intentional stops are ignored. Raises MatriarchError if processes remain or the volume does not respond.
    """
    if instance.postgres.stopping or instance.server_role == "stopped":
        return
    with instance.intentional_stop():
        log.warning(
            "PostgreSQL exited with status %s; %d voters respond, and the API server %s",
            status,
            instance.responsive_voters(SECOND),
            "is unavailable" if instance.api_unavailable else "was available",
        )
        instance.postgres.crashes = [
            *instance.postgres.crashes[-9:],
            (boottime(), instance.postgres.started_as_primary),
        ]
        was_primary = (
            instance.server_role in ("primary", "starting")
            and instance.postgres.started_as_primary
            and instance.is_holder
        )
        instance.leases.authority = 0
        # Without the API server no election is possible, and "fenced" would be final. This instance then resumes by
        # itself as soon as k voters follow it (`decide/ha/role.py`). In mode `async` an election may lose commits that
        # a local restart keeps.
        mode = instance.lease.mode if instance.lease is not None else "alone"
        if was_primary and mode == "quorum" and enough_voters(instance):
            await fence(instance, "PostgreSQL exited" + ("" if status is None else f" with status {status}"))
            return
        instance.gate.state = "closed"
        instance.gate.reason = "PostgreSQL is restarting"
        if not await kill_postgres(instance):
            raise MatriarchError("PostgreSQL processes cannot be killed; they are blocked on disk I/O")
        if was_primary:
            await instance.disarm()


def enough_voters(instance: Instance) -> bool:
    """Return whether enough voters answer to elect a successor, and the API server is available to record it."""
    lease = instance.lease
    if instance.api_unavailable or "api" in instance.report.warnings:
        return False
    return lease is not None and lease.mode != "alone" and instance.responsive_voters(SECOND) >= lease.election_quorum


async def depose(instance: Instance) -> None:
    """Kill PostgreSQL at once, whatever is in progress, because another instance holds the Lease."""
    instance.gate.state = "closed"
    instance.gate.reason = "another instance is the primary"
    instance.leases.authority = 0
    if not await kill_postgres(instance):
        raise MatriarchError(
            "PostgreSQL processes cannot be killed; they are blocked on disk I/O, so this instance cannot rejoin"
        )
    log_transition(instance, "depose")
    async with instance.control:
        await instance.disarm()


async def stop(instance: Instance, cause: str, *, timeout: float) -> None:
    """Do a fast shutdown and leave the Lease unchanged. `cause` is reported as the reason for the closed gate.

    The caller must hold `control` and be inside `intentional_stop`.
    """
    was_primary = instance.server_role in ("primary", "starting") and instance.postgres.started_as_primary
    if was_primary:
        instance.leases.authority = 0
        instance.gate.state = "closed"
        instance.gate.reason = cause
    if not await instance.server.lifecycle.stop("fast", timeout=timeout) and not await kill_postgres(instance):
        raise MatriarchError("PostgreSQL processes cannot be killed; they are blocked on disk I/O")
    instance.server_role = "stopped"
    instance.postgres.status = None
    instance.standby.following = None
    if was_primary:
        await instance.disarm()


async def fence(instance: Instance, cause: str) -> None:
    """Make acknowledging commits impossible, and then report "fenced" so that voters need not wait for any lease.

    If the fence cannot be written within 0.5 s, it is not reported. Heartbeats stop instead, and the fencing deadline
    kills all processes.
    """
    lease = instance.lease
    assert lease is not None
    log.warning("fencing at epoch %d: %s", lease.epoch, cause)
    # Start the write now. On a hung disk processes are slow to exit, and the voters are waiting for heartbeats to stop.
    written = asyncio.create_task(_write_fence(instance, lease.epoch))
    if instance.control.locked():
        await kill_postgres(instance)  # the task that holds the lock is waiting for this server
    async with instance.control:
        if instance.lease is None or instance.lease.epoch != lease.epoch:
            await asyncio.wait((written,))
            return  # deposed or reclaimed in the meantime, so that epoch is over
        await _persist_fence(instance, lease.epoch, written)
        await _report_fenced(instance)
        instance.report.state = "fenced"
        instance.report.reason = cause


async def _persist_fence(
    instance: Instance, epoch: int, written: asyncio.Task[bool] | None = None, *, final: bool = False
) -> None:
    """Write the fence to disk and kill PostgreSQL.

    `written` is a write of the fence that is already in progress. `final` means that PostgreSQL has shut down cleanly,
    and the caller waits for its last processes.
    """
    instance.leases.authority = 0
    instance.gate.state = "closed"
    instance.gate.reason = "fenced"
    # Both steps must finish before "fenced" is reported. Their order does not matter, because the fence on disk only
    # forbids this member to resume by itself.
    written = written or asyncio.create_task(_write_fence(instance, epoch))
    gone = final or await kill_postgres(instance)
    if not await written:
        if final:
            await kill_postgres(instance)
        raise MatriarchError(
            "cannot write the fence to the volume, so it is not reported; the voters must wait for the lease to expire"
        )
    if not gone:
        await stop_heartbeats(instance)
        raise MatriarchError("PostgreSQL cannot be killed, so the fence is not reported; the fencing deadline applies")
    instance.fencing.fenced_epoch = epoch
    instance.server_role = "stopped"
    log_transition(instance, "fence")
    instance.election.quiet_since = boottime()


async def _write_fence(instance: Instance, epoch: int) -> bool:
    """Write the fence and return whether it is on disk. On failure, stop the heartbeats."""
    try:
        async with asyncio.timeout(0.5):
            await asyncio.to_thread(instance.files.write_fenced, epoch)
    except (TimeoutError, OSError) as e:
        log.warning("cannot write the fence to the volume: %s", str(e) or "no response within 0.5 s")
        await stop_heartbeats(instance)
        return False
    return True


async def stop_heartbeats(instance: Instance) -> None:
    """Stop the heartbeats. The peer leases expire, the voters elect, and the deadline kills what remains here."""
    instance.fencing.heartbeats_stopped = True
    instance.election.quiet_since = boottime()
    await instance.sync_heartbeat()


async def _await_exit(instance: Instance, lease: LeaseState) -> None:
    """Wait for the last processes after a clean shutdown, and kill any that remain.

    Those are blocked on the disk, and PostgreSQL must not start while they exist.
    """
    needed = len(lease.voters) <= lease.k
    if not await instance.server.lifecycle.wait_until_exited(NEEDED_EXIT_WAIT if needed else EXIT_WAIT):
        log.warning("PostgreSQL shut down cleanly, but some processes did not exit; killing them")
    await kill_postgres(instance)


async def _report_fenced(instance: Instance) -> None:
    """Report "fenced": disarming sends the state with the new `fenced` epoch to the heartbeat process."""
    await instance.disarm()


async def switchover_candidates(instance: Instance, lease: LeaseState) -> list[Member]:
    """Return the voters, best switchover target first, in the order of `decide.cluster.switchover.best_target`.

    A voter with replay lag ranks last because it would keep clients waiting. `check_switchover_target` decides whether
    a voter can take over now.
    """
    late: set[str] = set()
    with contextlib.suppress(MatriarchError):
        senders = await instance.server.queries.replication()
        late = {s.application_name for s in senders if s.flush_lsn - s.replay_lsn > REPLAYED_ALIKE}
    priorities = instance.config.priorities if instance.config is not None else {}
    return sorted(lease.voters, key=lambda v: (str(v) in late, -priorities.get(v.instance, DEFAULT_PRIORITY)))


async def check_switchover_target(instance: Instance, to: str) -> Member:
    """Return the voter `to` if it is a valid switchover target, or raise Refused. This changes nothing."""
    lease = instance.lease
    me = instance.me
    if lease is not None and lease.mode == "follow" and instance.is_holder:
        return await role_changes.check_designation_target(instance, to)
    if lease is None or not instance.is_holder or instance.server_role != "primary":
        raise Refused(
            f"{instance.env.instance} is not the primary; send the request to the primary", reason="NotPrimary"
        )
    if me is not None and to == me.instance:
        raise Refused(f"{to} is already the primary", reason="AlreadyPrimary")
    target = next((v for v in lease.voters if v.instance == to), None)
    if target is None:
        raise Refused(f"{to} is not a voter yet; wait until it streams", reason="NotAVoter")
    if to in lease.leaving:
        raise Refused(f"{to} is being removed; choose another instance", reason="Leaving")
    if instance.is_frozen(to):
        raise Refused(f"PostgreSQL on {to} does not accept connections; wait until it does", reason="Frozen")
    status = await instance.poll_postgres()
    senders = await instance.server.queries.replication()
    sender = next((s for s in senders if s.application_name == str(target) and s.role == STREAM_ROLE), None)
    if sender is None or sender.state != "streaming":
        raise Refused(f"{to} is not streaming; wait until it is", reason="NotStreaming")
    lag = (status.flushed_lsn if status else sender.sent_lsn) - sender.flush_lsn
    if lag > SEGMENT_SIZE:
        raise Refused(f"{to} is {lag >> 20} MiB behind; wait until it has caught up", reason="Behind")
    left = sender.flush_lsn - sender.replay_lsn
    if left > LONG_REPLAY:
        raise Refused(f"{to} has {left >> 20} MiB of WAL to replay; wait until it has caught up", reason="Replays")
    return target


async def await_replay(instance: Instance, target: Member) -> None:
    """Wait until the switchover target replays without delay. Raises Refused after `REPLAY_WAIT`.

    Lag is measured in time and not in bytes, because a reader's lock can block the replay of a single record.
    """
    clock = asyncio.get_running_loop().time
    end, since, upto = clock() + REPLAY_WAIT, 0.0, 0  # `upto` is the LSN sent to the target as of `since`
    while True:
        senders = await instance.server.queries.replication()
        sender = next((s for s in senders if s.application_name == str(target) and s.role == STREAM_ROLE), None)
        if sender is None:
            raise Refused(f"{target.instance} is not streaming; wait until it is", reason="NotStreaming")
        now = clock()
        if not upto or now - since >= MAX_REPLAY_SECONDS:
            since = now
            upto = sender.sent_lsn
        if sender.replay_lsn >= upto:
            return
        if now >= end:
            raise Refused(
                f"WAL replay on {target.instance} is lagging, because a query blocks it or there is a backlog; "
                "wait until it has caught up, or choose another instance",
                reason="Replays",
            )
        await asyncio.sleep(0.02)


async def switchover(
    instance: Instance, target: Member, *, writes_stopped: bool = False, pod_ends: bool = False
) -> None:
    """Run a checkpoint, shut down cleanly, and name `target` in the Lease as the switchover target.

    The target then takes the Lease. If it does not, this instance reclaims it. `writes_stopped` means that writes
    already fail, so there is no point in waiting for a good time. `pod_ends` means that the Pod terminates soon however
    long the checkpoint takes, so the shutdown has to finish any remaining checkpoint work.

    Raises MatriarchError on failure. An election or a reclaim recovers from any intermediate state.
    """
    lease = instance.lease
    assert lease is not None
    instance.primary.switchover = {"to": target.instance, "state": "running", "message": ""}
    stopping = contextlib.ExitStack()
    deadline = asyncio.get_running_loop().time() + FLUSH_WAIT
    flush = partial(dirty_pages.flush, instance.server, stop_wait=STOP_WAIT, stall=CHECKPOINT_WAIT, deadline=deadline)
    try:
        if not pod_ends:  # a terminating primary stops in any case
            await await_replay(instance, target)
        # Do most of the shutdown checkpoint's work while clients are still being served.
        checkpoints = 1
        if pod_ends:
            with contextlib.suppress(Unavailable):
                await instance.server.quorum.checkpoint(timeout=LAST_CHECKPOINT_WAIT)
        else:
            checkpoints = await flush()
        if not writes_stopped:
            await instance.routing.wait_until_idle(timeout=ROUTES_WAIT)
        await disable_for_shutdown(
            instance, UNSATISFIABLE if lease.mode == "follow" else _names(instance, lease), stopping
        )
        if checkpoints > 1:  # a server this busy has dirtied many pages during those waits
            await flush()
        await last_segment.prepare(instance, lease, target)
        await await_copies(instance, target)
        if not pod_ends:
            await await_replay(instance, target)  # again, because the checkpoint may have taken long
        await _hold_clients(instance, target, pod_ends=pod_ends or instance.terminating)
        async with instance.control:
            if instance.lease is None or instance.lease.epoch != lease.epoch or not instance.is_holder:
                raise Unavailable("the Lease changed during the switchover")
            if await check_switchover_target(instance, target.instance) != target:
                raise Unavailable(f"{target.instance} has a new incarnation")
            stopping.enter_context(instance.intentional_stop())
            times = [boottime()]
            stopped = await _fast_stop(instance, target)
            times.append(boottime())
            # In mode `async` an unclean shutdown leads to a local restart, so do not fence until the outcome is known.
            written = None if lease.mode == "async" else asyncio.create_task(_write_fence(instance, lease.epoch))
            clean = await _read_clean_stop(instance) if stopped else None
            if clean is None and lease.mode == "async":
                # An election would lose commits that the replicas lack. A local restart loses nothing.
                instance.leases.authority = 0
                await kill_postgres(instance)
                await instance.disarm()
                raise Unavailable("PostgreSQL did not shut down cleanly; it restarts on this instance")
            await _persist_fence(instance, lease.epoch, written, final=clean is not None)
            times.append(boottime())
            try:
                if clean is not None:
                    await instance.leases.change(
                        lambda s: (
                            lease_changes.set_switchover_target(s, target, clean) if s.epoch == lease.epoch else s
                        ),
                        wait=1.0,
                    )
                    times.append(boottime())
                    instance.election.quiet_since = times[-1]  # the target's time to take over starts now
                    message = (
                        "%d ms to stop PostgreSQL, %d ms to write the fence, %d ms to record %s as the "
                        "switchover target"
                    )
                    log.info(message, *((b - a) // 1_000_000 for a, b in pairwise(times)), target.instance)
            finally:
                try:
                    await _report_fenced(instance)  # only after naming the target, or an election would interfere
                finally:
                    if clean is not None:  # after disarming, because this can take longer than the deadline
                        await _await_exit(instance, lease)
        instance.primary.switchover["state"] = "done"
    except (LeaseChanged, ValueError, OSError) as e:
        instance.primary.switchover |= {"state": "aborted", "message": str(e)}
        raise Unavailable(str(e)) from e
    except BaseException as e:  # on any error, since a switchover left "running" would block all later ones
        instance.primary.switchover |= {"state": "aborted", "message": str(e) or repr(e)}
        raise
    finally:
        stopping.close()
        instance.wake_loop()
        if instance.server_role == "primary":  # nothing was stopped
            await poolers.resume(instance)


async def _hold_clients(instance: Instance, target: Member, *, pod_ends: bool) -> None:
    """Route new clients to the target and pause the poolers. Pooled clients wait from the pause on, so it comes last.

    Raises MatriarchError if the API server is unavailable, because then neither instance could continue.
    """

    async def route() -> None:
        await switchover_routing.route_to_target(instance, target, pod_ends=pod_ends)
        await instance.leases.read(wait=1.0)

    pause_last = await poolers.can_pause_last(instance)
    if pause_last:
        await route()
    if not instance.is_holder or instance.server_role == "stopped":
        # Paused poolers would wait for the successor to step down.
        raise Unavailable("this instance is no longer the primary")
    began = boottime()
    await poolers.pause(instance)
    if not pause_last or boottime() - began > SLOW_PAUSE:
        await route()


def _names(instance: Instance, lease: LeaseState) -> str:
    assert instance.config is not None
    return standby_names(lease, instance.config.desired_quorum)


async def _fast_stop(instance: Instance, target: Member) -> bool:
    """Do a fast shutdown with a timeout.

    Clients are waiting by now, so only the switchover target must receive all WAL. The other replicas catch up from it.
    """
    others: list[int] = []
    with contextlib.suppress(MatriarchError):
        others = [s.pid for s in await instance.server.queries.replication() if s.application_name != str(target)]
    instance.gate.state = "closed"
    instance.gate.reason = "switchover"
    return await instance.server.lifecycle.stop("fast", timeout=STOP_WAIT, late=others, final=True)


async def _read_clean_stop(instance: Instance) -> CleanStop | None:
    """Return the end of WAL after a clean shutdown. Return None after an unclean one, which leads to an election."""
    try:
        control = await instance.server.datadir.control_data()
    except (MatriarchError, OSError) as e:
        log.warning("cannot determine whether PostgreSQL shut down cleanly: %s", e)
        return None
    if control is None or control.state != "shut down":
        return None
    return CleanStop(control.timeline, control.checkpoint)


async def target_has_replayed(instance: Instance) -> bool:
    """On the switchover target, return whether the old primary's last WAL record has been replayed."""
    lease = instance.lease
    if lease is None or lease.clean_stop is None:
        return False
    status = await instance.poll_postgres()
    if status is None or not status.in_recovery or status.replayed_lsn <= lease.clean_stop.lsn:
        return False
    position = await instance.position()
    # The shutdown checkpoint is in the WAL of its own timeline, so a standby past it cannot be on another one.
    return position.timeline == lease.clean_stop.timeline
