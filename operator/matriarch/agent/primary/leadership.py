"""The holder's duties while it leads one epoch: a round of them again and again, and the door.

Its voters (`agent/election/voters.py`) and where clients go (`agent/primary/destinations.py`) are duties with a memory
of their own.
Renewals have a task of their own (`agent/election/renewals.py`): nothing here that waits may end a lease.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

from matriarch.agent.clock import MILLISECOND, SECOND, boottime
from matriarch.agent.config import ClusterConfig
from matriarch.agent.election.leases import LeaseChanged
from matriarch.agent.election.voters import Voters
from matriarch.agent.instance import Instance
from matriarch.agent.postgres.facts import WalSender
from matriarch.agent.postgres.slots import foreign
from matriarch.agent.primary.destinations import Destinations
from matriarch.agent.primary.streams import ReplicaAddresses
from matriarch.agent.settings import apply_config
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import standby_names
from matriarch.decide.instance import sync_commit_overrides, xid_age
from matriarch.postgres.conninfo import slot_name
from matriarch.postgres.standby_names import meet

log = logging.getLogger(__name__)

TICK, CALM = 0.2, 1.0
"""Seconds between two rounds; the second while all voters stream and nothing changed since the last one. What is heard
from the API server, or no more from a voter, starts one at once."""
CLIENTS_FIRST = SECOND * 2 // 5
"""So long after the door opened the rest waits (ns): replicas' Services, labels, voters. Clients connect again in this
moment, and whatever else runs, here and wherever it is told of, is in their way."""
PASSWORDS_EVERY = 10.0
"""Seconds between two looks at the mounted Secrets, which a kubelet brings up to date within a minute or two."""
BOOTSTRAP_EVERY = 5.0
"""Seconds between two tries to bring roles and database up to date: each writes, also one that fails at its end."""
LOWERED_EVERY = 300.0
"""Seconds between two looks at settings of roles and databases, and at how old these are."""
MOST_SEGMENTS = 8
"""So many are passed for voters that ask for WAL behind the end of a segment: one record may reach over several."""


class Leadership:
    """One epoch of leading, from the moment at which PostgreSQL runs as primary.

    `record`: LSN of a record of this timeline, written after the start; the door opens when k voters hold it.
    `fork`: LSN where the present timeline begins; 0: with the system.
    `door_not_before`: boot-time instant before which a deposed holder might still serve reads.
    `names`: what PostgreSQL was last told. `routing`: slices that are being written already.
    """

    def __init__(
        self,
        instance: Instance,
        record: int,
        door_not_before: int = 0,
        fork: int = 0,
        names: str | None = None,
        routing: asyncio.Task[None] | None = None,
    ) -> None:
        self.instance, self.door_not_before = instance, door_not_before
        self.bootstrapped = False
        self._begun = boottime()
        self._passed = 0
        self._opened = 0  # boot-time instant
        self._recording: asyncio.Task[None] | None = None
        self._next: dict[str, int] = {}
        self.epoch = self.instance.lease.epoch if self.instance.lease else 0
        self._passwords: tuple[str | None, str | None] | None = None  # that the server was last told
        self._seen: frozenset[tuple[int, str]] | None = None  # the streams of the last round, with their states
        self.voters = Voters(instance, record, fork, names, leads=self._leads, change=self._change)
        self.destinations = Destinations(instance, routing, leads=self._leads, due=self._due)
        self.instance.confirmed = ()
        self.instance.vouching = None  # of a change at an older epoch, whose write is void
        self.instance.door, self.instance.door_reason = "closed", "PostgreSQL has just become primary"

    def _leads(self, lease: LeaseState) -> bool:
        """Whether this instance still holds what it began to lead; an epoch of its own above that is a reclaim."""
        return self.instance.is_holder and lease.epoch >= self.epoch

    async def _change(self, derive: Callable[[LeaseState], LeaseState]) -> None:
        """A change of the Lease at the same epoch. Raises Unavailable when this instance no longer leads it."""
        instance = self.instance
        epoch = instance.lease.epoch if instance.lease else 0

        def checked(state: LeaseState) -> LeaseState:
            if state.epoch != epoch or state.holder != instance.me:
                raise LeaseChanged(f"epoch {state.epoch} is held by {state.holder}")
            return derive(state)

        try:
            await instance.leases.change(checked)
        except LeaseChanged as e:
            instance.nudge()
            raise Unavailable(str(e)) from e

    def _due(self, what: str, every: float) -> bool:
        now = boottime()
        if self._next.get(what, 0) > now:
            return False
        self._next[what] = now + int(every * SECOND)
        return True

    async def tick(self) -> float:
        """One round of all duties; seconds until the next. What fails is a warning, and tried again."""
        instance = self.instance
        lease, config = instance.lease, instance.config
        if lease is None or config is None or not self._leads(lease):
            return TICK
        instance.state, instance.reason = "running", ""
        if lease.mode != "alone" and instance.door == "open" and not instance.guarded:
            await self._attempt("fence", instance.arm())
        if lease.mode == "quorum" and instance.door != "open":
            await self._attempt("door", self.door())  # before all that waits for the API server, which may be away
        if (left := self._opened + CLIENTS_FIRST - boottime()) > 0:
            return left / SECOND
        if self._due("look", 1.0):
            await instance.look()
        await self._attempt("history", self._record_history())
        if instance.door == "open":
            await self._attempt("configuration", apply_config(instance, standby_names(lease, config.wish), door="open"))
        senders = await self._senders()
        if senders is not None:
            await self._attempt("voters", self.voters.keep(senders))
            await self._attempt("door", self.door())
            await self._attempt("routing", self.destinations.keep(senders))
            if self.voters.consumers is not None and instance.lease is not None:
                await self._attempt("consumers", self.voters.consumers.keep(instance.lease, self.voters.streaming))
            await self._attempt("streams", self._foreign(senders))
        if self._due("slots", 5.0):
            await self._attempt("slots", self._slots())
        if self._due("labels", 30.0):
            instance.routing.forget_labels()
        if self._due("settings of roles", LOWERED_EVERY):
            await self._attempt("settings of roles", self._lowered())
            await self._attempt("age of databases", self._ageing())
            if instance.door == "open":
                await self._attempt("rights to connect", instance.server.admit(timeout=1.0))
        if self.bootstrapped and self._due("passwords", PASSWORDS_EVERY):
            self.bootstrapped = not self._has_other_passwords(config)
        late = lease.opened and instance.door != "open"  # clients first
        if not self.bootstrapped and not late and self._due("bootstrap", BOOTSTRAP_EVERY):
            await self._attempt("bootstrap", self._bootstrap())
        return CALM if self._is_calm(lease, senders) else TICK

    def _is_calm(self, lease: LeaseState, senders: list[WalSender] | None) -> bool:
        before = self._seen
        self._seen = frozenset((s.pid, s.state) for s in senders) if senders is not None else None
        return (
            before is not None
            and before == self._seen
            and self.instance.door == "open"
            and self.bootstrapped
            and not self.instance.warnings
            and self.voters.streaming.issuperset(lease.voters)
        )

    async def _attempt(self, duty: str, work: Awaitable[None]) -> None:
        try:
            await work
        except (MatriarchError, OSError) as e:
            if self.instance.warnings.get(duty) != str(e):
                log.warning("%s: %s", duty, e)
            self.instance.warnings[duty] = str(e)
        else:
            self.instance.warnings.pop(duty, None)

    async def _senders(self) -> list[WalSender] | None:
        try:
            senders = await self.instance.server.replication()
        except Unavailable as e:
            self.instance.warnings["replication"] = str(e)
            return None
        self.instance.warnings.pop("replication", None)
        return senders

    # --- after a promotion ------------------------------------------------------------------------------------

    async def _record_history(self) -> None:
        lease = self.instance.lease
        if lease is None or lease.promoting is None or not self.instance.is_holder:
            return
        line = await self.instance.server.history()
        if not line or line[-1].timeline != lease.promoting.timeline:
            return
        await self._change(lambda s: lease_changes.history_recorded(s, line))

    async def _bootstrap(self) -> None:
        """Roles, database and owner; again at each start, and when a Secret has another password."""
        instance, lease, config = self.instance, self.instance.lease, self.instance.config
        assert lease is not None
        assert config is not None
        password, superuser = _passwords(config)
        if password is None:
            raise Unavailable("the application's password is not mounted yet")
        former = await instance.server.bootstrap_sql(
            config.database, config.owner, password, superuser, opened=lease.opened
        )
        if former:
            said = (
                f"the database {config.database} of spec.bootstrap was made now, and is empty: this data was made with"
                f" {former}. If the application's tables are there, delete the DatabaseCluster, which leaves the"
                f" volumes, and apply it again with bootstrap.database: {former} and its owner"
            )
            log.warning("%s", said)
            instance.advice = (said,)
        self.bootstrapped, self._passwords = True, (password, superuser)

    def _has_other_passwords(self, config: ClusterConfig) -> bool:
        """Whether the Secrets say something else than the server was told. One that is gone for a moment says nothing,
        and a password that was changed by SQL alone stays until the next start."""
        mounted = _passwords(config)
        return mounted[0] is not None and mounted != self._passwords

    async def _lowered(self) -> None:
        """Where commits wait for replicas: who has them not wait. It is no failing duty, so the rounds stay calm."""
        lease = self.instance.lease
        waits = lease is not None and lease.mode == "quorum"
        self.instance.lowered = sync_commit_overrides.warnings(await self.instance.server.lowered()) if waits else ()

    async def _ageing(self) -> None:
        self.instance.ageing = xid_age.warnings(await self.instance.server.ageing())

    # --- replicas ---------------------------------------------------------------------------------------------

    async def _slots(self) -> None:
        instance = self.instance
        await instance.server.ensure_slots({slot_name(i): instance.relayed.get(i) for i in instance.others})

    async def _foreign(self, senders: list[WalSender]) -> None:
        """Nobody but the cluster's own pods may count as a voter (S7)."""
        if not self._due("foreign", 2.0):
            return
        places = ReplicaAddresses(self.instance.addresses)
        if not foreign(senders, places):
            return
        ended = await self.instance.server.terminate_foreign_walsenders(places)
        for s in ended:
            log.warning("ended a stream that is no member's: %s from %s", s.application_name, s.address)

    # --- the door ---------------------------------------------------------------------------------------------

    async def door(self) -> None:
        """Open when nothing that a client could read may still be lost, and nobody else serves reads."""
        instance, lease, config = self.instance, self.instance.lease, self.instance.config
        assert lease is not None
        assert config is not None
        if lease.mode == "quorum":
            names = {str(v): v for v in lease.voters}
            if instance.door != "open" or len(instance.confirmed) < len(names):
                held = await instance.server.flushed_by(self.voters.record, list(names), fork=self.voters.fork)
                self.voters.whole |= {names[h] for h in held if h in names}
                instance.confirmed = tuple(sorted(self.voters.whole & set(lease.voters)))
            closed = len(instance.confirmed) < lease.k and f"{len(instance.confirmed)} of {lease.k} voters confirmed"
        else:
            alone = lease.mode == "alone" and config.number > 0 and config.required and not lease.opened
            closed = alone and "no replica streams yet"
        if instance.clock_jumped:
            closed = "this machine's clock jumped, and the Lease was not read since"
        if instance.door == "open" or not self._leads(lease):
            return
        if (other := await self._other_timeline(lease)) is not None:
            closed = other
        left = self.door_not_before - boottime()
        waits = lease.mode == "quorum" and closed and boottime() - self._begun > SECOND
        # Without room for one PostgreSQL would end by it.
        if waits and instance.space.state == "ok" and self._passed < MOST_SEGMENTS and self._due("segment", 3.0):
            self._passed += 1
            await instance.server.pass_segment()
        if closed or left > 0:
            instance.door_reason = closed or "the predecessor's lease runs out"
            return
        if instance.config_asked is not None and not instance.config_asked.done():
            instance.door_reason = "the API server is asked for the configuration"
            return
        if not lease.opened:
            if not self.bootstrapped:
                await self._bootstrap()
            await self._change(lease_changes.opened_set)
        if lease.mode != "alone":
            # The fence ends reads that a successor's writes would make stale (in mode async writes, too): it counts
            # from the first client on, and not before, so that a long recovery does not race against it.
            await instance.arm()
        if instance.lease is None or not self._leads(instance.lease):
            return
        rule = self.voters.wanted_names(lease)
        if rule is not None and not instance.leases.settled:
            # An agent before this one may have sent a Lease that counts fewer voters, and it may land yet.
            rule = meet(await instance.server.standby_names(), rule)
        if rule is not None and rule != self.voters.names:
            # Told before the door opens; the next round makes sure, for now clients wait.
            self.voters.names = None
            await instance.server.narrow_standby_names(rule)
        await apply_config(instance, standby_names(lease, config.wish), door="open")
        instance.door, instance.door_reason = "open", ""
        self._opened = boottime()
        log.info(
            "open for clients at epoch %d, %d ms after PostgreSQL",
            lease.epoch,
            (boottime() - self._begun) // MILLISECOND,
        )
        await self.destinations.routed_before()
        await instance.routing.lead_here(lease.epoch)  # the other Services follow with the first round

    async def _other_timeline(self, lease: LeaseState) -> str | None:
        """What is said where PostgreSQL runs on another timeline than was claimed. What was seen of it last may be from
        before the promotion."""
        claim = lease.promoting.timeline if lease.promoting is not None else None
        status = self.instance.status
        if claim is None or status is None or status.timeline == claim:
            return None
        status = await self.instance.look()
        if status is not None and status.timeline == claim:
            return None
        return f"timeline {status.timeline if status else 'unknown'} runs, {claim} was claimed"

    async def hurry(self, *, ended: Member | None = None, seconds: float = 3.0) -> None:
        """Right after a promotion: look at the door every few milliseconds, within a bound. `ended`: the predecessor,
        where it is known to be away."""
        if self._stays_alone():
            return  # its voters leave, and none comes: the next round lets go of them, and opens the door
        begun = boottime()
        until = self.voters.patience(begun, begun + int(seconds * SECOND), ended)
        pause = 0.005
        while boottime() < until:
            try:
                await self.door()
            except (MatriarchError, OSError) as e:
                log.info("door: %s", e)
            lease = self.instance.lease
            if self.instance.door == "open" or lease is None or self.instance.promise_heard > lease.epoch:
                return  # in the last case a voter may not follow before this epoch is reclaimed
            if boottime() - begun > SECOND // 5 and lease.promoting is not None and self._recording is None:
                # Those who wrote past the fork wait for it to be known.
                self._recording = asyncio.create_task(self._attempt("history", self._record_history()))
            await asyncio.sleep(pause)
            pause = min(pause * 1.2, 0.02)  # each look costs processor time that a standby may need to confirm

    def _stays_alone(self) -> bool:
        """It is the only instance that is wanted."""
        config, lease = self.instance.config, self.instance.lease
        if config is None or lease is None or lease.mode != "quorum":
            return False
        return config.instances == (self.instance.env.instance,)


def _passwords(config: ClusterConfig) -> tuple[str | None, str | None]:
    """The application's and the superuser's; None while it is not mounted, and for a superuser who gets none."""
    return _secret("app"), _secret("superuser") if config.superuser_access else None


def _secret(name: str) -> str | None:
    """The password in the mounted Secret, None while it is not there."""
    path = Path(f"/etc/matriarch/{name}/password")
    return path.read_text().strip() if path.exists() else None
