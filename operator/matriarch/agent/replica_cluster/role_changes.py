"""Demote a cluster to mode `follow`, promote it again, and change its designated primary.

Each change is a single compare-and-swap of the Lease. After a crash between two steps, the next iteration either finds
the old state and starts over, or finds the new state and continues by its rules (`decide/ha/role.py`). A request in the
spec counts only if this process read it from the API server, because the copy on the volume may predate a change that
was already carried out.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from pathlib import Path

from matriarch.agent import config_reader
from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.election.leases import LeaseChanged, new_nonce
from matriarch.agent.election.transitions import log_transition
from matriarch.agent.election.voting import persist_promise
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import ServerStatus
from matriarch.agent.primary import poolers
from matriarch.agent.replica_cluster.source_archive import SourceArchive
from matriarch.agent.ticks import sleep_aligned
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha.election import next_epoch
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance import disk_space
from matriarch.decide.replica_cluster import designation, following, promotion, source
from matriarch.decide.replica_cluster import token as tokens
from matriarch.decide.replica_cluster.token import Token
from matriarch.postgres.conninfo import SEARCH_SLOT_PREFIX, STREAM_ROLE
from matriarch.postgres.lsn import parse_lsn
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

Derive = Callable[[LeaseState], LeaseState]

CHECKPOINT_WAIT = 60.0
STOP_WAIT = 60.0
"""The shutdown waits until streaming replica clusters have the last record, so it gets longer than in a switchover."""
MAX_SITE_LAG = 128 << 20
"""The most bytes of WAL that another site may lag when a demotion starts."""
DEMOTION_RETRY_DELAY = 60 * SECOND
"""How long clients are served after a failed demotion before the next attempt."""
SLOT_RETRY_DELAY = 5 * SECOND
"""The check for logical slots disturbs no client, so it is repeated sooner."""


async def change(instance: Instance, derive: Derive) -> LeaseState:
    """Change the Lease as the designated primary. Raises LeaseChanged if this instance no longer has that role."""
    me = instance.me

    def checked(state: LeaseState) -> LeaseState:
        if state.mode != "follow" or state.holder != me:
            raise LeaseChanged(f"epoch {state.epoch} is in mode {state.mode} and held by {state.holder}")
        return derive(state)

    return await instance.leases.change(checked)


# --- promotion --------------------------------------------------------------------------------------------------------


async def promote_if_requested(instance: Instance, status: ServerStatus, archive: SourceArchive) -> bool:
    """Promote the cluster if the spec requests it, and report progress in the status. Return True once promoted.

    Raises Unavailable if the outcome of the swap is unknown or a call got no response. The next iteration resolves
    that.
    """
    lease = instance.lease
    config = instance.config
    instance.report.site.pop("promotion", None)
    instance.report.site.pop("message", None)
    if lease is None or config is None or config.replica is None or not instance.config_read.fresh:
        return False
    request = config.replica.promotion_request
    rest_of_archive = archive.promotion_blocker(status, wanted=request.forced and not request.enabled)
    own = read_ca_ids(instance.server.paths.secret) if request.token else ()
    here = promotion.PromotionFacts(lease, request, status.position, status.replayed_lsn, rest_of_archive, own)
    decision = promotion.verdict(here)
    if decision.kind != "promote":
        if decision.kind != "none":
            full = (
                f"; {disk_space.advice(instance.volume.space, leads=False)}"
                if instance.volume.space.state == "full"
                else ""
            )
            instance.report.site |= {"promotion": decision.kind, "message": f"{decision.why}{full}".rstrip(".")}
        return False
    highest_promise = await _highest_promise(instance)
    env = instance.env
    before = instance.config_read.version
    manifest = await instance.kube.get("ConfigMap", env.namespace, f"{env.cluster}-config")
    if manifest is not None and instance.config_read.version == before:  # otherwise the watch delivered a newer one
        config_reader.adopt_config(instance, manifest)
    config = instance.config
    if config is None or config.replica is None or config.replica.promotion_request != request:
        return False
    async with instance.control, archive.closed():
        # No WAL arrives from the source after this, so the new timeline begins at the current end of WAL.
        await instance.server.following.cut_stream()
        instance.standby.following = None
        if archive.settings is not None:
            await instance.server.following.wait_until_replayed()
        position = await instance.position()
        base = await instance.leases.read(wait=2.0)
        polled = await instance.poll_postgres()
        if base.state.holder != instance.me or polled is None:
            return False
        here = promotion.PromotionFacts(base.state, request, position, polled.replayed_lsn, ca_ids=own)
        decision = promotion.verdict(here)
        if decision.kind != "promote":
            return False
        epoch = next_epoch(base.state, instance.election.promised, highest_promise)
        wanted = following.promoted(base.state, epoch, position, new_nonce(), decision.token)
        try:
            await instance.leases.swap(base, wanted)
        except LeaseChanged as e:
            raise Unavailable(str(e)) from e
        await persist_promise(instance, epoch)  # this member must not vote for an epoch below the one that it holds
    instance.report.site.clear()
    log.warning("promoted this cluster at epoch %d: %s", epoch, decision.why)
    return True


def read_ca_ids(folder: Path) -> tuple[str, ...]:
    """Return the identifiers of the CAs in the `ca.crt` of a mounted Secret, or nothing if the file is unavailable."""
    try:
        return tokens.authorities((folder / "ca.crt").read_text())
    except (OSError, ValueError):
        return ()


async def _highest_promise(instance: Instance) -> int:
    """Return the highest promise that any instance reports. A member that promised a higher epoch would not follow."""
    config = instance.config
    others = [i for i in config.instances if i != instance.env.instance] if config is not None else []

    async def of(name: str) -> int:
        try:
            return int((await instance.peers.get(name, "/v1/status", timeout=2.0)).get("promised") or 0)
        except (Unavailable, Refused, ValueError):
            return 0

    return max((instance.promise_heard, *await asyncio.gather(*map(of, others))))


# --- demotion ---------------------------------------------------------------------------------------------------------


class Demotion:
    """Demote the primary: shut down cleanly, and record the new mode and the promotion token in the Lease."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._not_before = 0

    @property
    def due(self) -> bool:
        instance = self._instance
        lease = self._instance.lease
        config = instance.config
        if lease is None or config is None or config.replica is None or not instance.config_read.fresh:
            return False
        if not config.replica.enabled:
            instance.report.site.clear()
            return False
        if lease.mode == "follow" or lease.promoting is not None:
            return False
        return (
            instance.is_holder
            and boottime() >= self._not_before
            and instance.primary.switchover.get("state") != "running"
        )

    async def execute(self) -> None:
        """Demote the cluster. On failure, raise MatriarchError; this instance then stays primary and retries later.

        Between the shutdown and the swap, only another swap can restore its authority. A write with an unknown outcome
        can therefore never publish a token for a cluster that continued writing.
        """
        retry_delay = SLOT_RETRY_DELAY
        try:
            await self._check_logical_slots()
            retry_delay = DEMOTION_RETRY_DELAY
            await self._demote()
        except MatriarchError:
            # Counted from the failure, so that clients are served in between.
            self._not_before = boottime() + retry_delay
            raise

    async def _demote(self) -> None:
        instance = self._instance
        lease = self._instance.lease
        assert lease is not None
        await self._check_source(lease)
        await self._check_site_lag()
        log.warning("demoting this cluster, as requested by spec.replica.enabled")
        # Do most of the work while clients can still write.
        await instance.server.quorum.checkpoint(timeout=CHECKPOINT_WAIT)
        highest_promise = await _highest_promise(instance)
        stopping = contextlib.ExitStack()
        try:
            await poolers.pause(instance)
            async with instance.control:
                if instance.lease is None or instance.lease.epoch != lease.epoch or not instance.is_holder:
                    raise Unavailable("the Lease changed during the demotion")
                stopping.enter_context(instance.intentional_stop())
                instance.leases.authority = 0
                token = await self._stop_and_create_token()
                if lease.mode == "alone":
                    await self._fence(lease.epoch)
                base = await instance.leases.read(wait=2.0)
                if base.state.epoch != lease.epoch or base.state.holder != instance.me:
                    raise Unavailable(f"epoch {base.state.epoch} is held by {base.state.holder}")
                epoch = next_epoch(base.state, instance.election.promised, highest_promise)
                await instance.leases.swap(base, following.demoted(base.state, epoch, token, new_nonce()))
                await instance.disarm()
        except (LeaseChanged, ValueError) as e:
            raise Unavailable(f"this cluster could not be demoted: {e}") from e
        finally:
            stopping.close()
            instance.wake_loop()
            if instance.server_role == "primary":  # nothing was stopped
                await poolers.resume(instance)
        log.warning("demoted this cluster at epoch %d; its last write is at %s", epoch, token.position)

    async def _fence(self, epoch: int) -> None:
        """Write the fence, as a single instance may start from its own copy of the Lease, which may predate the swap.

        With voters, no instance starts without a swap, and a fence would only trigger an election.
        """
        instance = self._instance
        try:
            async with asyncio.timeout(5.0):
                await asyncio.to_thread(instance.files.write_fenced, epoch)
        except (TimeoutError, OSError) as e:
            raise Unavailable(f"cannot write the fence to the volume, so this cluster is not demoted: {e}") from e
        instance.fencing.fenced_epoch = epoch
        log_transition(instance, "fence")

    async def _check_source(self, lease: LeaseState) -> None:
        """Raise Unavailable if the source is a different database system, because this cluster would stop for nothing.

        An unreachable source does not block the demotion, as it may still be starting.
        """
        instance = self._instance
        config = self._instance.config
        assert config is not None
        assert config.replica is not None
        instance.report.site.clear()
        archive = config.replica.archive
        if archive is not None and (reason := source.other_system(archive.prefix, lease.system_identifier)):
            instance.report.site |= {"promotion": "refuse", "message": reason}
            raise Unavailable(reason)
        if not config.replica.host:
            return
        try:
            source_status = await instance.server.source.identify(config.replica.upstream(instance.env))
        except Unavailable as e:
            log.warning("cannot identify the source, demoting anyway: %s", e)
            return
        if source_status.system_identifier != lease.system_identifier:
            reason = (
                f"this cluster (database system {lease.system_identifier}) can never follow the source "
                f"{config.replica.host} (database system {source_status.system_identifier}): correct replica.source, "
                "or set replica.enabled: false"
            )
            instance.report.site |= {"promotion": "refuse", "message": reason}
            raise Unavailable(reason)

    async def _check_logical_slots(self) -> None:
        """Raise Unavailable while logical slots exist.

        No other site has them, and a slot left here would block vacuum on the next primary forever.
        """
        instance = self._instance
        names = await instance.server.logical.all_slot_names()
        if user_slots := [name for name in names if not name.startswith(SEARCH_SLOT_PREFIX)]:
            reason = (
                f"the logical slots {', '.join(user_slots)} cannot move to another site: stop their consumers and "
                "drop the slots; the consumers must start over there"
            )
            instance.report.site |= {"promotion": "refuse", "message": reason}
            raise Unavailable(reason)
        if names:
            reason = f"the operator has yet to drop the slots {', '.join(names)}; drop any that has no SearchIndex"
            instance.report.site |= {"promotion": "wait", "message": reason}
            raise Unavailable(reason)
        passive = instance.config.nonvoting if instance.config is not None else ()
        for name in instance.other_instances:
            if name in passive:
                continue  # a delayed replica may keep its copies for a long time
            copies: list[str] = []
            with contextlib.suppress(Unavailable, Refused):
                copies = (await instance.peers.get(name, "/v1/status", timeout=2.0)).get("logical_slots") or []
            if copies:
                # PostgreSQL removes them within half a minute, but never on a standby of a standby.
                reason = (
                    f"{name} still has copies of the logical slots {', '.join(copies)}, which PostgreSQL removes "
                    "automatically"
                )
                instance.report.site |= {"promotion": "wait", "message": reason}
                raise Unavailable(reason)

    async def _check_site_lag(self) -> None:
        """Raise Unavailable while a streaming site is far behind.

        The shutdown would wait for that site in vain, and clients would wait with it.
        """
        instance = self._instance
        status = await instance.poll_postgres()
        for sender in await instance.server.queries.replication():
            if status is None or sender.role == STREAM_ROLE or sender.state not in ("streaming", "catchup"):
                continue
            if not sender.flush_lsn:
                continue  # it reports no flush position, like pg_receivewal
            if (lag := status.flushed_lsn - sender.flush_lsn) > MAX_SITE_LAG:
                reason = (
                    f"the other site ({sender.address}) is {lag >> 20} MiB behind: this cluster keeps serving "
                    "clients and is demoted when that site has caught up"
                )
                instance.report.site |= {"promotion": "wait", "message": reason}
                raise Unavailable(reason)

    async def _stop_and_create_token(self) -> Token:
        """Shut down cleanly and return the promotion token.

        Raises Unavailable if the shutdown was not clean. The next start then recovers, and this instance stays primary.
        """
        instance = self._instance
        env = self._instance.env
        instance.gate.state = "closed"
        instance.gate.reason = "this cluster is becoming a replica cluster"
        if not await instance.server.lifecycle.stop("fast", timeout=STOP_WAIT):
            await instance.supervisor.kill_others(5.0)
        instance.server_role = "stopped"
        instance.postgres.status = None
        instance.standby.following = None
        control = await instance.server.datadir.control_data()
        lease = instance.lease
        if control is None or control.state != "shut down" or lease is None:
            raise Unavailable("PostgreSQL did not stop cleanly; the demotion is retried in a minute")
        return Token(
            control.system_identifier,
            control.timeline,
            control.checkpoint,
            lease.claimed,
            f"{env.namespace}/{env.cluster}",
            new_nonce(),
            *self._successor(),
        )

    def _successor(self) -> tuple[str, tuple[str, ...]]:
        """Return the host that this cluster follows from now on, and the CAs that prove its identity."""
        instance = self._instance
        replica = instance.config.replica if instance.config is not None else None
        if replica is None or not replica.host or replica.ssl_mode == "require":
            return "", ()
        if replica.secret != instance.env.source_secret:
            return "", ()  # the source was just changed, and this Pod still mounts the previous source's Secret
        return replica.host, read_ca_ids(instance.server.paths.source)


# --- the designated primary -------------------------------------------------------------------------------------------


async def check_designation_target(instance: Instance, to: str) -> Member:
    """Return the member `to` if it may become the designated primary, or raise Refused. This changes nothing."""
    if instance.server_role != "standby" or instance.postgres.status is None:
        raise Refused(f"{instance.env.instance} is not running as a standby; wait until it is", reason="NotNow")
    if to == instance.env.instance:
        raise Refused(f"{to} is already the designated primary", reason="AlreadyPrimary")
    if instance.config is not None and to in instance.config.nonvoting:
        raise Refused(f"{to} is a delayed or cascading replica; choose another instance", reason="NeverPrimary")
    for sender in await instance.server.queries.replication():
        member = Member.parse(sender.application_name)
        if member and member.instance == to and sender.role == STREAM_ROLE and sender.state == "streaming":
            return member
    raise Refused(f"{to} is not streaming; wait until it is", reason="NotStreaming")


async def designate(instance: Instance, to: Member) -> None:
    """Make `to` the designated primary. Raises Unavailable on failure, which loses no data."""
    instance.primary.switchover = {"to": to.instance, "state": "running", "message": ""}

    def named(s: LeaseState) -> LeaseState:
        return following.designated(
            s, to, next_epoch(s, instance.election.promised, instance.promise_heard), new_nonce()
        )

    try:
        state = await change(instance, named)
    except BaseException as e:  # on any error, since a switchover left "running" would block all later ones
        instance.primary.switchover |= {"state": "aborted", "message": str(e) or repr(e)}
        if isinstance(e, (LeaseChanged, ValueError, MatriarchError)):
            raise Unavailable(str(e)) from e
        raise
    instance.primary.switchover["state"] = "done"
    log.info("%s is the designated primary at epoch %d", to.instance, state.epoch)


async def record_new_incarnation(instance: Instance) -> None:
    """Record the designated primary's new incarnation in the Lease after a re-clone. Raises Unavailable."""
    me = instance.me
    assert me is not None

    def named(state: LeaseState) -> LeaseState:
        if state.holder == me:
            return state
        if state.mode != "follow" or state.holder is None or state.holder.instance != me.instance:
            raise LeaseChanged(f"epoch {state.epoch} is in mode {state.mode} and held by {state.holder}")
        return following.designated(
            state, me, next_epoch(state, instance.election.promised, instance.promise_heard), new_nonce()
        )

    try:
        await instance.leases.change(named)
    except LeaseChanged as e:
        raise Unavailable(str(e)) from e


async def keep_designated(instance: Instance) -> None:
    """Take over when the designated primary is gone and it is this instance's turn. Runs for the life of the agent."""
    while True:
        await sleep_aligned(1.0)
        lease = instance.lease
        if lease is None or lease.mode != "follow" or lease.holder is None or instance.is_holder:
            continue
        if instance.vote_blocker() or instance.is_nonvoting or not instance.leases.fresh:
            continue
        if _renewal_age(instance) < designation.REPLACE_AFTER:
            continue
        try:
            await _claim_designation(instance)
        except (MatriarchError, ValueError) as e:
            log.info("cannot take over as designated primary: %s", e)


def _renewal_age(instance: Instance) -> int:
    """Return for how long (ns) the designated primary has not renewed the Lease, not counting an API server outage."""
    tolerated = instance.timeouts.extra_silence + instance.api_latency.allowance
    return boottime() - max(instance.leases.renewal_seen, instance.leases.watched_since) - tolerated


async def _claim_designation(instance: Instance) -> None:
    """Become the designated primary if it is this instance's turn. An intervening renewal fails the swap."""
    standbys = await _standbys(instance)
    base = await instance.leases.read(wait=2.0)  # this also picks up the latest renewal
    me = instance.me
    config = instance.config
    if me is None or config is None:
        return
    facts = designation.DesignationFacts(me, base.state, _renewal_age(instance), standbys, dict(config.priorities))
    if not designation.should_take_over(facts):
        return
    epoch = next_epoch(base.state, instance.election.promised, instance.promise_heard)
    await instance.leases.swap(base, following.designated(base.state, me, epoch, new_nonce()), through_renewals=False)
    instance.wake_loop()
    log.warning("this instance is the designated primary at epoch %d", epoch)


async def _standbys(instance: Instance) -> dict[Member, WalPosition]:
    config = instance.config
    names = [i for i in config.instances if i not in config.nonvoting] if config is not None else []

    async def of(name: str) -> tuple[Member, WalPosition] | None:
        try:
            doc = await instance.peers.get(name, "/v1/status", timeout=2.0)
            if doc.get("role") != "replica" or not doc.get("incarnation"):
                return None
            return Member(name, str(doc["incarnation"])), WalPosition(int(doc["timeline"]), parse_lsn(doc["lsn"]))
        except (Unavailable, Refused, KeyError, ValueError):
            return None

    statuses = dict(f for f in await asyncio.gather(*(of(n) for n in names if n != instance.env.instance)) if f)
    status = await instance.poll_postgres()
    if status is not None and status.in_recovery and instance.me is not None:
        statuses[instance.me] = status.position
    return statuses
