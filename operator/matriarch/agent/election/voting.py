"""The voter's side of an election: the pre-vote and the promise.

A promise takes effect before it is sent. It is written to disk, applied in the heartbeat process, and enforced in
PostgreSQL, whose WAL receiver is confirmed to have exited. See `docs/internals/protocol.md`, steps 3 and 4,
and S4, L2, L10.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Any

from matriarch.agent.clock import boottime
from matriarch.agent.election.transitions import log_transition
from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha.election import T_FENCE, LeaderLiveness, VoteResponse, would_promise

log = logging.getLogger(__name__)


async def prevote(instance: Instance, epoch: int) -> dict[str, Any]:
    """Report whether this member would promise `epoch`, its end of WAL and its view of the primary. Change nothing."""
    voter = instance.voter()
    if voter is None:
        answer = VoteResponse(yes=False, why="this instance has not read the Lease")
        return _encode_vote(answer) | {"promised": instance.election.promised}
    answer = would_promise(voter, epoch)
    left = instance.election.candidate_grace_until - boottime()
    if answer.yes and epoch > instance.election.promised and left > 0:
        answer = VoteResponse(yes=False, why=f"epoch {instance.election.promised} was just promised", wait=left)
    response = _encode_vote(answer) | {
        "member": [voter.me.instance, voter.me.incarnation],
        "promised": instance.election.promised,
        "epoch": voter.lease.epoch,
        "evidence": voter.liveness.evidence(voter.lease),
        "sign_age": _last_heard_age(voter.liveness),
    }
    status = (
        await instance.poll_postgres(timeout=2.0 if answer.yes else 0.3) if instance.server_role == "standby" else None
    )
    if status is not None:
        response |= {
            "timeline": status.position.timeline,
            "lsn": status.position.lsn,
            # A standby that cannot be promoted reports all WAL as not replayed, so it ranks last among equals.
            "replayed": 1 if instance.standby.frozen_since else status.replayed_lsn,
        }
    return response


CANDIDATE_GRACE = 800_000_000
"""Nanoseconds that a candidate has to use a promise before the voter starts its own election.

Two concurrent elections can leave a voter with a promise above the winner's epoch, which forces a reclaim.
"""


async def promise(instance: Instance, epoch: int, *, to_another: bool) -> dict[str, Any]:
    """Promise `epoch`. After this returns, the member never streams from or acknowledges to a lower epoch (I3).

    Raises:
        Refused: this member may not promise. Nothing has changed, except possibly the promise on disk.
        Unavailable: PostgreSQL or the disk did not respond in time. The promise stands, and the request is retried.
    """
    async with instance.control:
        voter = instance.voter()
        if voter is None:
            raise Refused("this instance has not read the Lease", reason="NoLease")
        response = would_promise(voter, epoch)
        if not response.yes:
            raise Refused(response.why, reason="NotNow" if response.wait is not None else "No")
        if to_another and epoch > instance.election.promised:
            instance.election.candidate_grace_until = boottime() + CANDIDATE_GRACE + instance.api_latency.allowance
        await persist_promise(instance, epoch)
        # Read after the promise is in force, so that it includes every peer lease granted.
        liveness = instance.leader_liveness()
        instance.standby.following = None
        await instance.server.following.cut_stream()
        with contextlib.suppress(Unavailable):  # the promise does not depend on this; replay may just be slower
            await instance.server.following.end_client_sessions()
        position = await instance.position()
        log.info("promised epoch %d at timeline %d, LSN %X", epoch, position.timeline, position.lsn)
        return {
            "member": [voter.me.instance, voter.me.incarnation],
            "promised": epoch,
            "timeline": position.timeline,
            "lsn": position.lsn,
            "sign_age": _last_heard_age(liveness),
        }


async def persist_promise(instance: Instance, epoch: int) -> None:
    """Write the promise to disk, and then apply it in the heartbeat process.

    Raises Unavailable if either takes too long, or MatriarchError if the write fails.
    """
    if epoch > instance.election.promised:
        try:
            async with asyncio.timeout(3.5):
                await asyncio.to_thread(instance.files.write_promise, epoch)
        except TimeoutError:
            raise Unavailable("could not write the promise to the volume within 3.5 s") from None
        except OSError as e:
            raise MatriarchError(f"could not write the promise to the volume: {e}") from e
        instance.election.promised = epoch
        log_transition(instance, "promise")
    sequence = await instance.sync_heartbeat()
    if not await instance.heartbeat.in_force(sequence, 2.0):
        raise Unavailable("the heartbeat process did not apply the promise within 2 s")


def _last_heard_age(liveness: LeaderLiveness) -> int:
    """Return the ns since this member last heard the primary. Timestamps would be meaningless on another machine."""
    if liveness.granted_until is None:
        return -1  # never heard in this epoch
    return boottime() - (liveness.granted_until - T_FENCE)


def _encode_vote(response: VoteResponse) -> dict[str, Any]:
    return {"yes": response.yes, "why": response.why, "wait": response.wait}
