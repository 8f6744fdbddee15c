"""The primary's duties during one epoch: a periodic round of tasks, and opening the connection gate.

The voter set (`agent/election/voters.py`) and client routing (`agent/primary/destinations.py`) keep their own state.
Lease renewals run in a separate task (`agent/election/renewals.py`), so that a wait here cannot let the Lease expire.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from matriarch.agent import collations
from matriarch.agent.clock import MILLISECOND, SECOND, boottime
from matriarch.agent.config import ClusterConfig
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.election.voters import Voters
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.postgres.replication.slots import foreign_senders
from matriarch.agent.primary.destinations import Destinations
from matriarch.agent.primary.passwords import MountedPasswords, check_owner_password, read_passwords
from matriarch.agent.primary.streams import ReplicaAddresses
from matriarch.agent.replica_cluster.wal_retention import maintain_site_slots, site_positions
from matriarch.agent.settings import apply_config
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import standby_names
from matriarch.decide.instance import sync_commit_overrides, xid_age
from matriarch.postgres.conninfo import slot_name
from matriarch.postgres.standby_names import combine_quorums

log = logging.getLogger(__name__)

TICK, STEADY_TICK = 0.2, 1.0
"""Seconds between rounds. `STEADY_TICK` applies while all voters stream and nothing has changed since the last round.

An update from the API server or a voter's missed heartbeat starts a round immediately.
"""
QUERY_TIMEOUT = 5.0
"""Seconds. A busy server needs several to schedule the agent's session."""
CLIENTS_FIRST = SECOND * 2 // 5
"""Nanoseconds for which the other duties (read Services, labels, voters) wait after the gate opens.

Clients reconnect during this time. Any other work, here or in the components that react to it, would slow them down.
"""
PASSWORDS_INTERVAL = 10.0
"""Seconds between checks of the mounted Secrets, which the kubelet updates within a minute or two."""
BOOTSTRAP_INTERVAL = 5.0
"""Seconds between attempts to update the roles and the database. Each writes WAL, even if it finally fails."""
SYNC_OVERRIDES_INTERVAL = 300.0
"""Seconds between checks of the settings of roles and databases, and of the age of databases."""
MAX_SEGMENT_SWITCHES = 8
"""The most segment switches made for voters that request WAL past the end of a segment. One record can span several."""


class Leadership:
    """One epoch as primary, from the time PostgreSQL starts running in that role.

    - `record`: the LSN of a record on this timeline, written after the start. The gate opens when k voters have it.
    - `fork`: the LSN at which the current timeline begins, or 0 for the first timeline.
    - `gate_not_before`: the boot time until which a deposed primary might still serve reads.
    - `names`: the `synchronous_standby_names` last set.
    - `routing`: an EndpointSlice write that is already in progress.
    """

    def __init__(
        self,
        instance: Instance,
        record: int,
        gate_not_before: int = 0,
        fork: int = 0,
        names: str | None = None,
        routing: asyncio.Task[None] | None = None,
    ) -> None:
        self.instance = instance
        self.gate_not_before = gate_not_before
        self.bootstrapped = False
        self._begun = boottime()
        self._segment_switches = 0
        self._opened = 0  # when the gate opened (boot-time ns)
        self._recording: asyncio.Task[None] | None = None
        self._next: dict[str, int] = {}
        self.epoch = self.instance.lease.epoch if self.instance.lease else 0
        self._passwords: MountedPasswords | None = None  # as of the last bootstrap
        self._seen: frozenset[tuple[int, str]] | None = None  # (PID, state) of the WAL senders in the last round
        self.voters = Voters(instance, record, fork, names, leads=self._is_leading, change=self._change)
        self.destinations = Destinations(instance, routing, leads=self._is_leading, due=self._due)
        self.instance.primary.confirmed = ()
        self.instance.primary.password_record = ""
        self.instance.primary.standby_wal.clear()
        self.instance.fencing.guard_override = (
            None  # left from a change in an older epoch, whose write can no longer be applied
        )
        self.instance.gate.state = "closed"
        self.instance.gate.reason = "PostgreSQL has just become primary"

    def _is_leading(self, lease: LeaseState) -> bool:
        """Return whether this instance still holds the Lease. A higher epoch of its own is a reclaim and counts too."""
        return self.instance.is_holder and lease.epoch >= self.epoch

    async def _change(self, derive: Callable[[LeaseState], LeaseState]) -> None:
        """Change the Lease within the current epoch. Raises Unavailable if this instance no longer holds it."""
        instance = self.instance
        epoch = instance.lease.epoch if instance.lease else 0

        def checked(state: LeaseState) -> LeaseState:
            if state.epoch != epoch or state.holder != instance.me:
                raise LeaseChanged(f"epoch {state.epoch} is held by {state.holder}")
            return derive(state)

        try:
            await instance.leases.change(checked)
        except LeaseChanged as e:
            instance.wake_loop()
            raise Unavailable(str(e)) from e

    def _due(self, what: str, every: float) -> bool:
        now = boottime()
        if self._next.get(what, 0) > now:
            return False
        self._next[what] = now + int(every * SECOND)
        return True

    async def tick(self) -> float:
        """Run one round of duties, and return the seconds until the next. Failures become warnings and are retried."""
        instance = self.instance
        lease = instance.lease
        config = instance.config
        if lease is None or config is None or not self._is_leading(lease):
            return TICK
        instance.report.state = "running"
        instance.report.reason = ""
        if lease.mode != "alone" and instance.gate.state == "open" and not instance.fencing.enforced:
            await self._attempt("fence", instance.arm())
        if lease.mode == "quorum" and instance.gate.state != "open":
            # Do this before any step that needs the API server, which may be unavailable.
            await self._attempt("door", self.try_open_gate())
        if (left := self._opened + CLIENTS_FIRST - boottime()) > 0:
            return left / SECOND
        if self._due("look", 1.0):
            await instance.poll_postgres(timeout=QUERY_TIMEOUT)
        await self._attempt("history", self._record_history())
        if instance.gate.state == "open":
            await self._attempt(
                "configuration", apply_config(instance, standby_names(lease, config.desired_quorum), gate="open")
            )
        senders = await self._senders()
        if senders is not None:
            await self._attempt("voters", self.voters.reconcile(senders))
            await self._attempt("door", self.try_open_gate())
            await self._attempt("routing", self.destinations.reconcile(senders))
            if self.voters.consumers is not None and instance.lease is not None:
                await self._attempt("consumers", self.voters.consumers.reconcile(instance.lease, self.voters.streaming))
            await self._attempt("streams", self._terminate_foreign_senders(senders))
        if self._due("slots", 5.0):
            await self._attempt("slots", self._slots())
            await self._attempt("site slots", maintain_site_slots(instance, site_positions(senders or ())))
        if self._due("labels", 30.0):
            instance.routing.forget_labels()
        if self._due("synchronous_commit overrides", SYNC_OVERRIDES_INTERVAL):
            await self._attempt("synchronous_commit overrides", self._check_sync_commit_overrides())
            await self._attempt("transaction ID age", self._check_xid_ages())
            if instance.gate.state == "open":
                await self._attempt("CONNECT privileges", instance.server.bootstrap.grant_connect(timeout=1.0))
        if self.bootstrapped and self._due("passwords", PASSWORDS_INTERVAL):
            self.bootstrapped = not self._has_other_passwords(config)
        late = lease.opened and instance.gate.state != "open"  # opening the gate takes priority
        if not self.bootstrapped and not late and self._due("bootstrap", BOOTSTRAP_INTERVAL):
            await self._attempt("bootstrap", self._bootstrap())
        return STEADY_TICK if self._is_steady(lease, senders) else TICK

    def _is_steady(self, lease: LeaseState, senders: list[WalSender] | None) -> bool:
        before = self._seen
        self._seen = frozenset((s.pid, s.state) for s in senders) if senders is not None else None
        return (
            before is not None
            and before == self._seen
            and self.instance.gate.state == "open"
            and self.bootstrapped
            and not self.instance.report.warnings
            and not self.instance.primary.failed_duties
            and self.voters.streaming.issuperset(lease.voters)
        )

    async def _attempt(self, duty: str, work: Awaitable[None]) -> None:
        try:
            await work
        except (MatriarchError, OSError) as e:
            if self.instance.primary.failed_duties.get(duty) != str(e):
                log.warning("%s: %s", duty, e)
            self.instance.primary.failed_duties[duty] = str(e)
        else:
            self.instance.primary.failed_duties.pop(duty, None)

    async def _senders(self) -> list[WalSender] | None:
        try:
            senders = await self.instance.server.queries.replication(timeout=QUERY_TIMEOUT)
        except Unavailable as e:
            self.instance.primary.failed_duties["replication"] = str(e)
            return None
        self.instance.primary.failed_duties.pop("replication", None)
        return senders

    # --- after a promotion ------------------------------------------------------------------------------------

    async def _record_history(self) -> None:
        lease = self.instance.lease
        if lease is None or lease.promoting is None or not self.instance.is_holder:
            return
        line = await self.instance.server.datadir.history()
        if not line or line[-1].timeline != lease.promoting.timeline:
            return
        await self._change(lambda s: lease_changes.history_recorded(s, line))

    async def _bootstrap(self) -> None:
        """Create or update the roles, the database and its owner, on each start and when a password changes."""
        instance = self.instance
        lease = self.instance.lease
        config = self.instance.config
        assert lease is not None
        assert config is not None
        mounted = read_passwords(config)
        if mounted is None:
            raise Unavailable("the application's password is not mounted yet")
        check = await check_owner_password(instance.server.bootstrap, config, lease.site, mounted)
        former = await instance.server.bootstrap.bootstrap_sql(
            config.database,
            config.owner,
            mounted.password if check.is_enforced else None,
            mounted.superuser,
            username=mounted.username,
            opened=lease.opened,
            promoted=lease.site is not None,
        )
        if former:
            message = (
                f"the database {config.database} in spec.bootstrap was just created and is empty: the "
                f"existing data was bootstrapped with {former}. If the application's tables are there, delete "
                "the DatabaseCluster (the volumes are kept) and apply it again with bootstrap.database: "
                f"{former} and its owner"
            )
            log.warning("%s", message)
            instance.primary.bootstrap_warnings = (message,)
        self.bootstrapped = True
        self._passwords = mounted
        instance.primary.password_record = check.record

    def _has_other_passwords(self, config: ClusterConfig) -> bool:
        """Return whether the mounted passwords differ from those last set.

        A briefly missing Secret is not a change. A password that was changed only through SQL stays until the next
        start.
        """
        mounted = read_passwords(config)
        return mounted is not None and mounted != self._passwords

    async def _check_sync_commit_overrides(self) -> None:
        """In mode `quorum`, report the roles and databases whose commits do not wait for replicas.

        These are kept apart from the warnings of failed duties, so they do not make rounds more frequent.
        """
        lease = self.instance.lease
        waits = lease is not None and lease.mode == "quorum"
        self.instance.primary.sync_commit_warnings = (
            sync_commit_overrides.warnings(await self.instance.server.queries.sync_commit_overrides()) if waits else ()
        )

    async def _check_xid_ages(self) -> None:
        self.instance.primary.xid_age_warnings = xid_age.warnings(await self.instance.server.queries.xid_ages())

    # --- replicas ---------------------------------------------------------------------------------------------

    async def _slots(self) -> None:
        instance = self.instance
        await instance.server.slots.ensure_slots(
            {slot_name(i): instance.primary.relayed_lsns.get(i) for i in instance.other_instances}
        )

    async def _terminate_foreign_senders(self, senders: list[WalSender]) -> None:
        """Terminate WAL senders of foreign clients. Only the cluster's own Pods may count as voters (S7)."""
        if not self._due("foreign", 2.0):
            return
        addresses = ReplicaAddresses(self.instance.addresses)
        if not foreign_senders(senders, addresses):
            return
        terminated = await self.instance.server.slots.terminate_foreign_walsenders(addresses)
        for s in terminated:
            log.warning(
                "terminated a WAL sender that belongs to no cluster member: %s from %s", s.application_name, s.address
            )

    # --- the connection gate ------------------------------------------------------------------------------------

    async def try_open_gate(self) -> None:
        """Open the gate once nothing that a client could read can be lost, and no previous primary serves reads."""
        instance = self.instance
        lease = self.instance.lease
        config = self.instance.config
        assert lease is not None
        assert config is not None
        if lease.mode == "quorum":
            names = {str(v): v for v in lease.voters}
            if instance.gate.state != "open" or len(instance.primary.confirmed) < len(names):
                held = await instance.server.quorum.flushed_by(self.voters.record, list(names), fork=self.voters.fork)
                self.voters.gapless |= {names[h] for h in held if h in names}
                instance.primary.confirmed = tuple(sorted(self.voters.gapless & set(lease.voters)))
            closed = (
                len(instance.primary.confirmed) < lease.k
                and f"{len(instance.primary.confirmed)} of {lease.k} voters confirmed"
            )
        else:
            alone = lease.mode == "alone" and config.number > 0 and config.required and not lease.opened
            closed = alone and "no replica is streaming yet"
        if instance.fencing.clock_jumped:
            closed = "the node's clock jumped, and the Lease has not been read since"
        if instance.gate.state == "open" or not self._is_leading(lease):
            return
        if (other := await self._other_timeline(lease)) is not None:
            closed = other
        left = self.gate_not_before - boottime()
        if lease.mode == "quorum" and closed and boottime() - self._begun > SECOND:
            await self._switch_segment_for_voters()
        if closed or left > 0:
            instance.gate.reason = closed or "the previous primary's lease has not expired yet"
            return
        if instance.config_read.task is not None and not instance.config_read.task.done():
            instance.gate.reason = "the configuration is being read from the API server"
            return
        if blocker := await collations.primary_blocker(instance):
            instance.gate.reason = blocker
            # The periodic check would advise a manual rebuild, so it waits until shortly after this one.
            instance.primary.xid_age_warnings = ()
            self._next["synchronous_commit overrides"] = boottime() + 2 * SECOND
            return
        if config.is_coordinator and await self._advance_sequences(config):
            return  # That can take seconds, so the next attempt checks the conditions above again.
        if not lease.opened:
            if not self.bootstrapped:
                await self._bootstrap()
            await self._change(lease_changes.mark_opened)
        if lease.mode != "alone":
            # Fencing stops reads that a successor's writes would make stale, and in mode `async` also writes. The
            # deadline applies only from the first client on, so that a long recovery does not race against it.
            await instance.arm()
        if instance.lease is None or not self._is_leading(instance.lease):
            return
        rule = self.voters.wanted_names(lease)
        if rule is not None and not instance.leases.settled:
            # A previous agent process may have sent a Lease update with fewer voters, which can still be applied.
            rule = combine_quorums(await instance.server.quorum.standby_names(), rule)
        if rule is not None and rule != self.voters.names:
            # Set the rule before the gate opens. Clients are waiting, so verifying it is left to the next round.
            self.voters.names = None
            await instance.server.quorum.narrow_standby_names(rule)
        await apply_config(instance, standby_names(lease, config.desired_quorum), gate="open")
        instance.gate.state = "open"
        instance.gate.reason = ""
        self._opened = boottime()
        log.info(
            "accepting clients at epoch %d, %d ms after PostgreSQL became primary",
            lease.epoch,
            (boottime() - self._begun) // MILLISECOND,
        )
        await self.destinations.wait_for_pending_write()
        await instance.routing.route_writes_here(lease.epoch)  # the other Services follow in the first round

    async def _switch_segment_for_voters(self) -> None:
        """Let a voter stream that requests WAL past the end of this segment. See `Quorum.switch_segment`."""
        # Without free space for another segment, PostgreSQL would crash.
        has_space = self.instance.volume.space.state == "ok"
        if not has_space or self._segment_switches >= MAX_SEGMENT_SWITCHES or not self._due("segment", 3.0):
            return
        quorum = self.instance.server.quorum
        # The voters may only be starting late. If the switches invalidated their slots, none could ever confirm.
        slot_limit = await quorum.slot_limit_segments()
        if slot_limit is None or self._segment_switches < max(slot_limit // 2, 1):
            self._segment_switches += 1
            await quorum.switch_segment()

    async def _advance_sequences(self, config: ClusterConfig) -> bool:
        """Keep a coordinator from repeating ids after a recovery. Return False if that was done already."""
        from matriarch.topology.coordinator_sequences import advance_after_recovery  # Other agents save the memory.

        self.instance.gate.reason = "the sequences are being advanced past the shards' ids"
        return await advance_after_recovery(self.instance.server.handle.sessions.new, config.database, config.owner)

    async def _other_timeline(self, lease: LeaseState) -> str | None:
        """Return a message if PostgreSQL runs on a timeline other than the claimed one.

        The cached status may predate the promotion, so a mismatch is confirmed by a fresh poll.
        """
        claim = lease.promoting.timeline if lease.promoting is not None else None
        status = self.instance.postgres.status
        if claim is None or status is None or status.timeline == claim:
            return None
        status = await self.instance.poll_postgres()
        if status is not None and status.timeline == claim:
            return None
        return f"PostgreSQL is on timeline {status.timeline if status else 'unknown'}, but timeline {claim} was claimed"

    async def open_gate_promptly(self, *, departed_primary: Member | None = None, seconds: float = 3.0) -> None:
        """Right after a promotion, try to open the gate every few milliseconds, for a limited time.

        `departed_primary` is the previous primary, if it is known to be unavailable.
        """
        if self._stays_alone():
            return  # all voters are being removed; the next round drops them and opens the gate
        begun = boottime()
        until = self.voters.start_absence_timers(begun, begun + int(seconds * SECOND), departed_primary)
        pause = 0.005
        while boottime() < until:
            try:
                await self.try_open_gate()
            except (MatriarchError, OSError) as e:
                log.info("cannot open the connection gate: %s", e)
            lease = self.instance.lease
            if self.instance.gate.state == "open" or lease is None or self.instance.promise_heard > lease.epoch:
                return  # a voter with a higher promise cannot follow until this instance reclaims the Lease
            if boottime() - begun > SECOND // 5 and lease.promoting is not None and self._recording is None:
                # Members with WAL past the fork are waiting for the fork to be recorded in the Lease.
                self._recording = asyncio.create_task(self._attempt("history", self._record_history()))
            await asyncio.sleep(pause)
            pause = min(pause * 1.2, 0.02)  # each attempt costs CPU time that a standby may need to confirm

    def _stays_alone(self) -> bool:
        """Return whether the Lease is in mode `quorum` although the spec asks for this instance only."""
        config = self.instance.config
        lease = self.instance.lease
        if config is None or lease is None or lease.mode != "quorum":
            return False
        return config.instances == (self.instance.env.instance,)
