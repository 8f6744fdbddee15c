"""How a holder stops leading: planned (switchover), at once (fence), or because somebody else leads (depose).

"Fenced" is final: it is on the disk first, and said only when no process of PostgreSQL is left (S11), or none that
could acknowledge or read: after a stop in order.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from itertools import pairwise

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.election.transitions import note
from matriarch.agent.instance import Instance
from matriarch.agent.primary import last_segment, poolers, switchover_routing
from matriarch.agent.primary.logical_slots import await_copies
from matriarch.agent.replica_cluster import role_changes
from matriarch.agent.volume.summarizer import quiet
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.election import DEFAULT_PRIORITY, LONG_REPLAY, REPLAYED_ALIKE
from matriarch.decide.ha.lease import CleanStop, LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import standby_names
from matriarch.postgres.conninfo import STREAM_ROLE
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.standby_names import NOBODY

log = logging.getLogger(__name__)

CHECKPOINT_WAIT = 60.0
LAST_CHECKPOINT_WAIT = 25.0
"""In a pod that ends: with `STOP_WAIT` and the rest within its grace."""
STOP_WAIT = 15.0
"""A fast stop waits for its walsenders; one that hangs must not hold up the switchover for longer."""
EXIT_WAIT = 2.0
"""For what PostgreSQL does after its last record: its extensions write what they keep."""
NEEDED_EXIT_WAIT = 0.5
"""The same where the heir lets no client in until this instance is its replica."""
REPLAY_WAIT = 10.0
"""For an heir that replays late to catch up, while clients still work."""
REPLAYED_WITHIN = 0.5
"""An heir that takes longer is late: after the stop it gets 1 s (`role.HEIR_GRACE`) for all that is left."""
ROUTES_WAIT = 5.0
"""A rolling update begins a switchover when the last replica is back, which is when the Services of readers change."""


async def end_postgres(instance: Instance) -> bool:
    """SIGKILL everything of PostgreSQL and see it gone. False: processes are left (they wait for the disk)."""
    with instance.wanted_stop():
        try:
            gone = await instance.supervisor.end_others(5.0)
        except Unavailable:
            gone = False
        if gone:
            instance.server_role = "stopped"
            instance.status = None
            instance.following = None
            instance.warnings.clear()  # they were of the server that is gone
        return gone


async def postgres_ended(instance: Instance, status: int | None) -> None:
    """After a crash of PostgreSQL: an election if one can be had, else a local restart by the loop's own rules.

    Wanted ends are somebody else's. Raises MatriarchError when processes are left or the volume does not answer.
    """
    if instance.stopping or instance.server_role == "stopped":
        return
    with instance.wanted_stop():
        log.warning(
            "PostgreSQL ended with status %s; %d voters answer, the API server %s",
            status,
            instance.answering(SECOND),
            "is away" if instance.api_away else "was there",
        )
        instance.ends = [*instance.ends[-9:], (boottime(), instance.starts_primary)]
        led = instance.server_role in ("primary", "starting") and instance.starts_primary and instance.is_holder
        instance.leases.authority = 0
        # Without the API server nobody can be elected, and "fenced" would be final: then this one goes on by itself, as
        # soon as k voters follow (`decide/ha/role.py`).
        # In mode async an election may lose what a restart here does not.
        mode = instance.lease.mode if instance.lease is not None else "alone"
        if led and mode == "quorum" and enough_voters(instance):
            await fence(instance, f"PostgreSQL ended with status {status}")
            return
        instance.door, instance.door_reason = "closed", "PostgreSQL is started again"
        if not await end_postgres(instance):
            raise MatriarchError("PostgreSQL's processes do not end; they wait for the disk")
        if led:
            await instance.disarm()


def enough_voters(instance: Instance) -> bool:
    """Whether the voters that answer could elect a successor, and write that down."""
    lease = instance.lease
    if instance.api_away or "api" in instance.warnings:
        return False
    return lease is not None and lease.mode != "alone" and instance.answering(SECOND) >= lease.election_quorum


async def depose(instance: Instance) -> None:
    """Another holds the Lease: end everything at once, whatever is under way. The door is the successor's."""
    instance.door, instance.door_reason = "closed", "another instance leads"
    instance.leases.authority = 0
    if not await end_postgres(instance):
        raise MatriarchError("PostgreSQL does not end; its processes wait for the disk, and this volume stays out")
    note(instance, "depose")
    async with instance.control:
        await instance.disarm()


async def stop(instance: Instance, why: str, *, timeout: float) -> None:
    """A fast stop of whatever runs; the Lease stays as it is. Under `control`, as a wanted stop. `why`: of the door."""
    led = instance.server_role in ("primary", "starting") and instance.starts_primary
    if led:
        instance.leases.authority = 0
        instance.door, instance.door_reason = "closed", why
    if not await instance.server.stop("fast", timeout=timeout) and not await end_postgres(instance):
        raise MatriarchError("PostgreSQL does not end; its processes wait for the disk")
    instance.server_role, instance.status, instance.following = "stopped", None, None
    if led:
        await instance.disarm()


async def fence(instance: Instance, why: str) -> None:
    """Stop being able to acknowledge, then say so: voters need not wait for any lease after that.

    If it can't be written within 0.5 s nothing is said: beats stop, and the deadline ends all.
    """
    lease = instance.lease
    assert lease is not None
    log.warning("fencing at epoch %d: %s", lease.epoch, why)
    # At once: where the disk hangs, processes take long to end, and the voters wait for this instance to fall silent.
    written = asyncio.create_task(_write_fence(instance, lease.epoch))
    if instance.control.locked():
        await end_postgres(instance)  # whoever holds the lock waits for this very server
    async with instance.control:
        if instance.lease is None or instance.lease.epoch != lease.epoch:
            await asyncio.wait((written,))
            return  # deposed or reclaimed meanwhile: that epoch is over
        await _persist_fence(instance, lease.epoch, written)
        await _say_fenced(instance)
        instance.state, instance.reason = "fenced", why


async def _persist_fence(
    instance: Instance, epoch: int, written: asyncio.Task[bool] | None = None, *, final: bool = False
) -> None:
    """`written`: the fence on its way to the disk. `final`: PostgreSQL stopped in order, and whoever calls waits for
    its last processes."""
    instance.leases.authority = 0
    instance.door, instance.door_reason = "closed", "fenced"
    # Both before a word is said, in either order: what is on the disk only forbids this member to go on by itself.
    written = written or asyncio.create_task(_write_fence(instance, epoch))
    gone = final or await end_postgres(instance)
    if not await written:
        if final:
            await end_postgres(instance)
        raise MatriarchError("the volume does not take the fence; nothing is said, voters wait the lease out")
    if not gone:
        await fall_silent(instance)
        raise MatriarchError("PostgreSQL does not end; nothing is said, and the fencing deadline decides")
    instance.fenced, instance.server_role = epoch, "stopped"
    note(instance, "fence")
    instance.quiet_since = boottime()


async def _write_fence(instance: Instance, epoch: int) -> bool:
    """Whether it is on the disk. If not, this instance has fallen silent."""
    try:
        async with asyncio.timeout(0.5):
            await asyncio.to_thread(instance.files.write_fenced, epoch)
    except (TimeoutError, OSError) as e:
        log.warning("the volume does not take the fence: %s", e or "no answer within 0.5 s")
        await fall_silent(instance)
        return False
    return True


async def fall_silent(instance: Instance) -> None:
    """No more beats: the voters' leases run out, they elect, and the deadline ends what is left here."""
    instance.mute = True
    await instance.sync_beats()


async def _see_ended(instance: Instance, lease: LeaseState) -> None:
    """After a stop in order. Whoever is left after that waits for the disk, and no start is allowed beside him."""
    needed = len(lease.voters) <= lease.k
    if not await instance.server.ended(NEEDED_EXIT_WAIT if needed else EXIT_WAIT):
        log.warning("PostgreSQL stopped in order, and its last processes do not end; they are killed")
    await end_postgres(instance)


async def _say_fenced(instance: Instance) -> None:
    await instance.disarm()


async def heirs(instance: Instance, lease: LeaseState) -> list[Member]:
    """The voters, best first, as the controller chooses (`decide.cluster.switchover.best_target`): who replays late
    would keep clients waiting. Whether one can inherit now is for `check_heir` to say.
    """
    late: set[str] = set()
    with contextlib.suppress(MatriarchError):
        senders = await instance.server.replication()
        late = {s.application_name for s in senders if s.flush_lsn - s.replay_lsn > REPLAYED_ALIKE}
    priorities = instance.config.priorities if instance.config is not None else {}
    return sorted(lease.voters, key=lambda v: (str(v) in late, -priorities.get(v.instance, DEFAULT_PRIORITY)))


async def check_heir(instance: Instance, to: str) -> Member:
    """The voter that may inherit, or Refused: before anything changes."""
    lease, me = instance.lease, instance.me
    if lease is not None and lease.mode == "follow" and instance.is_holder:
        return await role_changes.check_next(instance, to)
    if lease is None or not instance.is_holder or instance.server_role != "primary":
        raise Refused(f"{instance.env.instance} is not the primary; ask the one that is", reason="NotPrimary")
    if me is not None and to == me.instance:
        raise Refused(f"{to} is the primary already", reason="AlreadyPrimary")
    heir = next((v for v in lease.voters if v.instance == to), None)
    if heir is None:
        raise Refused(f"{to} is not a voter yet; wait until it streams", reason="NotAVoter")
    if to in lease.leaving:
        raise Refused(f"{to} is being removed; choose another instance", reason="Leaving")
    if instance.is_frozen(to):
        raise Refused(f"PostgreSQL of {to} takes no connections now; wait until it does", reason="Frozen")
    status = await instance.look()
    senders = await instance.server.replication()
    sender = next((s for s in senders if s.application_name == str(heir) and s.role == STREAM_ROLE), None)
    if sender is None or sender.state != "streaming":
        raise Refused(f"{to} does not stream now; wait until it does", reason="NotStreaming")
    lag = (status.flushed_lsn if status else sender.sent_lsn) - sender.flush_lsn
    if lag > SEGMENT_SIZE:
        raise Refused(f"{to} is {lag >> 20} MiB behind; wait until it caught up", reason="Behind")
    left = sender.flush_lsn - sender.replay_lsn
    if left > LONG_REPLAY:
        raise Refused(f"{to} has {left >> 20} MiB of WAL to replay; wait until it did", reason="Replays")
    return heir


async def await_replay(instance: Instance, heir: Member) -> None:
    """Returns as soon as `heir` replays without delay; Refused when it does not for `REPLAY_WAIT`.

    The delay counts, and not the bytes: a reader's lock may hold up the replay of a single record.
    """
    clock = asyncio.get_running_loop().time
    end, since, upto = clock() + REPLAY_WAIT, 0.0, 0  # `upto`: what the heir had been sent at `since`
    while True:
        senders = await instance.server.replication()
        sender = next((s for s in senders if s.application_name == str(heir) and s.role == STREAM_ROLE), None)
        if sender is None:
            raise Refused(f"{heir.instance} does not stream now; wait until it does", reason="NotStreaming")
        now = clock()
        if not upto or now - since >= REPLAYED_WITHIN:
            since, upto = now, sender.sent_lsn
        if sender.replay_lsn >= upto:
            return
        if now >= end:
            raise Refused(
                f"{heir.instance} replays WAL late, since a query there holds it up or there is much of it; wait until"
                " it caught up, or choose another instance",
                reason="Replays",
            )
        await asyncio.sleep(0.02)


async def switchover(instance: Instance, heir: Member, *, writes_stopped: bool = False, pod_ends: bool = False) -> None:
    """Checkpoint, stop cleanly, name the heir. The heir takes the Lease; if it does not, this instance reclaims it.

    `writes_stopped`: already, so that nothing is gained by waiting for a good moment. `pod_ends`: soon, however long
    a checkpoint takes; what is left of it is the stop's.
    Raises MatriarchError when it could not be done; whatever is left heals by an election or a reclaim.
    """
    lease = instance.lease
    assert lease is not None
    instance.switchover = {"to": heir.instance, "state": "running", "message": ""}
    stopping = contextlib.ExitStack()
    try:
        if not pod_ends:  # then it goes in any case
            await await_replay(instance, heir)
        # Most of the shutdown's checkpoint is done while clients still work.
        with contextlib.suppress(*((Unavailable,) if pod_ends else ())):
            await instance.server.checkpoint(timeout=LAST_CHECKPOINT_WAIT if pod_ends else CHECKPOINT_WAIT)
        if not writes_stopped:
            await instance.routing.rest(timeout=ROUTES_WAIT)
        await quiet(instance, NOBODY if lease.mode == "follow" else _names(instance, lease), stopping)
        await last_segment.prepare(instance, lease, heir)
        await await_copies(instance, heir)
        if not pod_ends:
            await await_replay(instance, heir)  # again, for the checkpoint may have taken long
        if not instance.is_holder or instance.server_role == "stopped":
            raise Unavailable("this instance leads no more")  # poolers would wait for its successor to leave
        await poolers.pause(instance)
        await switchover_routing.send_clients(instance, heir, pod_ends=pod_ends or instance.terminating)
        await instance.leases.read(wait=1.0)  # without the API server nobody could take over, nor this one go on
        async with instance.control:
            if instance.lease is None or instance.lease.epoch != lease.epoch or not instance.is_holder:
                raise Unavailable("the Lease changed meanwhile")
            if await check_heir(instance, heir.instance) != heir:
                raise Unavailable(f"{heir.instance} is another incarnation now")
            stopping.enter_context(instance.wanted_stop())
            times = [boottime()]
            stopped = await _fast_stop(instance, heir)
            times.append(boottime())
            # In mode async what did not stop in order is started again here: not fenced before that is known.
            written = None if lease.mode == "async" else asyncio.create_task(_write_fence(instance, lease.epoch))
            clean = await _clean_end(instance) if stopped else None
            if clean is None and lease.mode == "async":
                # An election would lose what the replicas lack; a start here loses nothing.
                instance.leases.authority = 0
                await end_postgres(instance)
                await instance.disarm()
                raise Unavailable("PostgreSQL did not stop in order; it is started again here")
            await _persist_fence(instance, lease.epoch, written, final=clean is not None)
            times.append(boottime())
            try:
                if clean is not None:
                    await instance.leases.change(
                        lambda s: lease_changes.heir_named(s, heir, clean) if s.epoch == lease.epoch else s, wait=1.0
                    )
                    times.append(boottime())
                    instance.quiet_since = times[-1]  # from here on it has its time to take over
                    told = "%d ms to stop PostgreSQL, %d ms to write that down, %d ms to name %s"
                    log.info(told, *((b - a) // 1_000_000 for a, b in pairwise(times)), heir.instance)
            finally:
                try:
                    await _say_fenced(instance)  # after the heir is named: an election would only come in its way
                finally:
                    if clean is not None:  # without a deadline by now: it is shorter than what this may take
                        await _see_ended(instance, lease)
        instance.switchover["state"] = "done"
    except (LeaseChanged, ValueError, OSError) as e:
        instance.switchover |= {"state": "aborted", "message": str(e)}
        raise Unavailable(str(e)) from e
    except BaseException as e:  # whatever it is: one that is said to run refuses every other
        instance.switchover |= {"state": "aborted", "message": str(e) or repr(e)}
        raise
    finally:
        stopping.close()
        instance.nudge()
        if instance.server_role == "primary":  # nothing was stopped
            await poolers.resume(instance)


def _names(instance: Instance, lease: LeaseState) -> str:
    assert instance.config is not None
    return standby_names(lease, instance.config.wish)


async def _fast_stop(instance: Instance, heir: Member) -> bool:
    """Within a bound. Clients wait by now, so only the heir has to get everything: the others go on from there."""
    others: list[int] = []
    with contextlib.suppress(MatriarchError):
        others = [s.pid for s in await instance.server.replication() if s.application_name != str(heir)]
    instance.door, instance.door_reason = "closed", "switchover"
    return await instance.server.stop("fast", timeout=STOP_WAIT, late=others, final=True)


async def _clean_end(instance: Instance) -> CleanStop | None:
    """Where the WAL ends; None when the stop was not clean: then an election decides."""
    try:
        control = await instance.server.control_data()
    except (MatriarchError, OSError) as e:
        log.warning("whether PostgreSQL stopped in order is not known: %s", e)
        return None
    if control is None or control.state != "shut down":
        return None
    return CleanStop(control.timeline, control.checkpoint)


async def inherit_ready(instance: Instance) -> bool:
    """Heir's side: whether the record that ended the holder's WAL is replayed here."""
    lease = instance.lease
    if lease is None or lease.clean_stop is None:
        return False
    status = await instance.look()
    if status is None or not status.in_recovery or status.replayed_lsn <= lease.clean_stop.lsn:
        return False
    position = await instance.position()
    # A clean stop's checkpoint record is in WAL of its own timeline: nobody beyond it can be on another.
    return position.timeline == lease.clean_stop.timeline
