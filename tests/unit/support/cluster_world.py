"""A simulated cluster for the controller's decisions, with volumes, Pods and agents that advance step by step.

The simulated agents obey the Lease's rules on membership and leadership. Tests can interrupt a plan after any action,
change the spec at any time, and check that the cluster converges without breaking a rule.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from matriarch.decide.cluster.actions import (
    Action,
    BeginSwitchover,
    CreateClaim,
    CreateLease,
    CreatePod,
    DeleteClaim,
    DeletePod,
    DiscardClaim,
    GrowClaim,
    MoveBootstrap,
    Plan,
    ReplaceClaim,
    RestartPostgres,
    RestoreLease,
    Resume,
    SetLeaving,
)
from matriarch.decide.cluster.facts import (
    Agent,
    Claim,
    ClusterSnapshot,
    DesiredCluster,
    Instance,
    Pod,
    SavedState,
    Stream,
)
from matriarch.decide.cluster.plan import decide
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.lease import CleanStop, LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.verdict import Readiness
from matriarch.postgres.timeline import WalPosition

START = datetime(2026, 1, 1, tzinfo=UTC)
SIZE = 10 * 1024**3  # of each volume, in bytes


def instance_names(count: int) -> tuple[str, ...]:
    return tuple(f"orders-{i}" for i in range(1, count + 1))


@dataclass
class World:
    """The cluster's state. `image` stands in for the desired Pod hash; `pending` has settings awaiting a restart."""

    desired: DesiredCluster
    image: str = "v1"
    pods: dict[str, Pod] = field(default_factory=dict)
    claims: dict[str, Claim] = field(default_factory=dict)
    members: dict[str, str] = field(default_factory=dict)  # instance → incarnation on its volume
    pending: dict[str, dict[str, tuple[str, str]]] = field(default_factory=dict)
    lease: LeaseState | None = None
    memory: SavedState = field(default_factory=SavedState)  # what the controller keeps in the status
    now: datetime = START
    serial: int = 0  # makes UIDs and incarnations unique
    unready: set[str] = field(default_factory=set)  # instances whose database does not come up
    stuck: set[str] = field(default_factory=set)  # images whose container does not run
    kept: set[str] = field(default_factory=set)  # instances whose volume has data that a Restore replaced
    log: list[Action] = field(default_factory=list)  # every action that was executed
    copies: dict[str, LeaseState] = field(default_factory=dict)  # instance → the newest Lease that it knew

    def uid(self) -> str:
        self.serial += 1
        return f"uid-{self.serial}"

    # --- observed state ---------------------------------------------------------------------------------------

    @property
    def holder(self) -> str | None:
        """The instance that holds the Lease, which is the primary."""
        return self.lease.holder.instance if self.lease and self.lease.holder else None

    def up(self, name: str) -> bool:
        """Return whether the instance's Pod and database are running."""
        pod = self.pods.get(name)
        return pod is not None and pod.running and not pod.terminating and name not in self.unready

    def streaming(self) -> list[Member]:
        """Return the voters that stream from the primary."""
        if self.lease is None or self.holder is None or not self.up(self.holder):
            return []
        return self._live_voters(self.lease)

    def _is_live(self, member: Member) -> bool:
        """Return whether the member is up, and still has the volume with which it joined."""
        return self.up(member.instance) and self.members.get(member.instance) == member.incarnation

    def _live_voters(self, lease: LeaseState) -> list[Member]:
        return [voter for voter in lease.voters if self._is_live(voter)]

    def open(self) -> bool:
        """Return whether the primary accepts clients."""
        lease = self.lease
        return (
            lease is not None
            and self.holder is not None
            and self.up(self.holder)
            and (lease.mode == "alone" or len(self.streaming()) >= lease.k)
        )

    def agent(self, name: str) -> Agent | None:
        """Return what the instance's agent reports, or None if it does not run."""
        pod = self.pods.get(name)
        if pod is None or not pod.running or pod.terminating:
            return None
        is_holder = self.lease is not None and self.lease.holder == Member(name, self.members.get(name, ""))
        replicas = self.streaming() if is_holder else []
        streams = tuple(Stream(replica.instance, replica.incarnation, "streaming", 0) for replica in replicas)
        up = self.up(name)
        role = "primary" if is_holder else "replica"
        return Agent(
            role=role if up else "none",
            state="running" if up else "starting",
            ready=up,
            gate_open=is_holder and self.open(),
            incarnation=self.members.get(name, ""),
            streaming=any(v.instance == name for v in self.streaming()),
            pending=self.pending.get(name, {}) if up else {},
            streams=streams,
            lease=self.copies.get(name),
            kept_data=("r1",) if name in self.kept else (),
        )

    def facts(self) -> ClusterSnapshot:
        """Return what the controller would gather."""
        names = sorted({*self.desired.instances, *self.pods, *self.claims})
        instances = tuple(
            Instance(name, self.image, self.pods.get(name), self.claims.get(name), self.agent(name)) for name in names
        )
        return ClusterSnapshot(
            desired=self.desired,
            instances=instances,
            lease=self.lease,
            memory=self.memory,
        )

    # --- controller actions -----------------------------------------------------------------------------------

    def reconcile(self, stop_after: int | None = None) -> Plan:
        """Reconcile once. With `stop_after`, crash after that many actions, without writing the status."""
        plan = decide(self.facts(), self.now)
        actions = plan.actions if stop_after is None else plan.actions[:stop_after]
        for action in actions:
            self.log.append(action)
            self.execute(action)
        if stop_after is None:
            self.memory = plan.memory
        return plan

    def execute(self, action: Action) -> None:
        """Apply one action, and assert that it is safe in the current state."""
        match action:
            case CreateLease(bootstrap, _, restore):
                assert not self.claims, "initialised beside data"
                assert self.lease is None
                self.lease = lease_changes.initial(bootstrap, restore)
            case RestoreLease(state):
                self.lease = state
            case MoveBootstrap(name):
                assert self.lease is not None
                assert self.lease.epoch == 0
                self.lease = replace(self.lease, bootstrap=name)
            case CreateClaim(name, size):
                assert name not in self.claims
                self.claims[name] = Claim(self.uid(), size or self.desired.storage, "17")
            case GrowClaim(name):
                self.claims[name] = replace(self.claims[name], requested=self.desired.storage)
            case CreatePod(name):
                assert name in self.claims
                assert name not in self.pods
                assert self.lease is None or not self.lease.suspended, f"{name} was started on data that is replaced"
                self.pods[name] = Pod(self.uid(), self.image, self.desired.restart, created=self.now)
            case DeletePod(name, uid, _):
                if name in self.pods and self.pods[name].uid == uid:
                    self.pods[name] = replace(self.pods[name], terminating=True, ready=False)
            case DeleteClaim(name, uid):
                assert self.lease is not None
                assert not self.lease.names_instance(name), f"deleted {name}, which the Lease names"
                assert name in self.lease.leaving
                assert name not in self.desired.instances
                assert self.claims[name].uid == uid
                self.claims[name] = replace(self.claims[name], terminating=True)
            case DiscardClaim(name) | ReplaceClaim(name):
                self.claims[name] = replace(self.claims[name], terminating=True, unprovisioned=False)
            case Resume(restore):
                assert self.lease is not None
                self.lease = lease_changes.resumed(self.lease, restore)
            case SetLeaving(instances):
                assert self.lease is not None
                self.lease = lease_changes.set_leaving(self.lease, instances)
            case RestartPostgres(name, in_place):
                assert in_place == (name == self.holder)
                self.pending.pop(name, None)
            case BeginSwitchover(holder, to, _):
                assert holder == self.holder
                self.hand_over(to)
            case _:
                pass

    def hand_over(self, to: str) -> None:
        """Switch over if the target is streaming. Otherwise the primary stays."""
        lease = self.lease
        assert lease is not None
        target = next((v for v in self.streaming() if v.instance == to), None)
        if target is not None:
            old = self.holder
            named = lease_changes.set_switchover_target(lease, target, CleanStop(lease.claimed, 1))
            self.lease = lease_changes.complete_switchover(named, lease.epoch + 1, WalPosition(lease.claimed, 1), "n")
            self.pending.pop(old or "", None)  # its server was stopped and started

    # --- kubelet and agents -----------------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance the kubelet and the agents by one second."""
        self.now += timedelta(seconds=1)
        self._advance_pods()
        self._remove_terminating_claims()
        self.agents()
        for name in self.pods:
            if self.lease is not None and self.up(name):
                self.copies[name] = self.lease

    def _advance_pods(self) -> None:
        for name, pod in list(self.pods.items()):
            if pod.terminating:
                del self.pods[name]
                self.pending.pop(name, None)  # the next Pod starts with the desired settings
            elif not pod.running and pod.hash not in self.stuck:
                self.pods[name] = replace(pod, running=True, node="n", ip="10.0.0.1", ready_changed=self.now)
            else:
                ready = self.up(name)
                if pod.ready != ready:
                    self.pods[name] = replace(pod, ready=ready, ready_changed=self.now)

    def _remove_terminating_claims(self) -> None:
        for name, claim in list(self.claims.items()):
            if claim.terminating and name not in self.pods:
                del self.claims[name]
                self.members.pop(name, None)

    def agents(self) -> None:
        """Make the agents' next change to the Lease: a bootstrap, an election, or an update of the voters."""
        lease = self.lease
        self.pending = {name: settings for name, settings in self.pending.items() if name in self.pods}
        if lease is None:
            return
        self._assign_incarnations()
        if lease.suspended:
            return
        if lease.holder is None or lease.filling is not None:
            self._bootstrap(lease)
        elif not self._is_live(lease.holder):
            self.elect()
        else:
            self._update_voters(lease)

    def _assign_incarnations(self) -> None:
        for name in self.pods:
            if self.up(name) and name in self.claims and not self.claims[name].terminating:
                self.members.setdefault(name, f"{self.serial:04x}{name[-1]}")

    def _bootstrap(self, lease: LeaseState) -> None:
        """Make the bootstrap instance the primary of a new or restored database, once it is up."""
        if not self.up(lease.bootstrap):
            return
        system = "sysid"
        if lease.holder is not None:  # a Restore has replaced the data
            self.serial += 1
            self.members = {lease.bootstrap: f"{self.serial:04x}r"}  # the replicas are re-cloned
            system = f"system-{self.serial}"
        primary = Member(lease.bootstrap, self.members[lease.bootstrap])
        self.lease = lease_changes.bootstrapped(lease, primary, system, "n")

    def _next_voters(self, lease: LeaseState) -> set[Member]:
        """Drop the voters that leave or have a new volume, and add the eligible replicas that are up."""
        voters = set()
        for voter in lease.voters:
            has_new_volume = self.members.get(voter.instance, voter.incarnation) != voter.incarnation
            if voter.instance not in lease.leaving and not has_new_volume:
                voters.add(voter)
        eligible = set(self.desired.instances) - set(self.desired.nonvoting) - set(lease.leaving)
        for name, incarnation in self.members.items():
            if name != self.holder and self.up(name) and name in eligible:
                voters.add(Member(name, incarnation))
        return voters

    def _update_voters(self, lease: LeaseState) -> None:
        voters = self._next_voters(lease)
        required_voters = max(1, self.desired.number)
        is_primary_leaving = self.holder not in self.desired.instances
        if voters and (self.desired.number or is_primary_leaving):
            lease = lease_changes.set_voters(lease, "quorum", voters, min(required_voters, len(voters)))
        else:
            lease = lease_changes.set_voters(lease, "alone", (), 0)

        voting_instances = len(self.desired.instances) - len(self.desired.nonvoting)
        if voting_instances == 1 or len(voters) >= required_voters:
            lease = lease_changes.mark_opened(lease)
        self.lease = lease

    def elect(self) -> None:
        """Promote the first live voter, if enough voters are up for an election."""
        lease = self.lease
        assert lease is not None
        alive = self._live_voters(lease)
        if lease.mode == "quorum" and len(alive) >= lease.election_quorum:
            self.lease = lease_changes.taken_over(lease, alive[0], lease.epoch + 1, WalPosition(lease.claimed, 1), "n")

    def settle(self, rounds: int = 400) -> Plan:
        """Reconcile and tick until the cluster is ready and no action is left, for at most `rounds` rounds."""
        plan = decide(self.facts(), self.now)
        for _ in range(rounds):
            plan = self.reconcile()
            self.tick()
            if not plan.actions and plan.verdict.readiness == "Ready":
                return plan
        return plan


def new_cluster(count: int = 3, **desired: object) -> World:
    """Return a cluster of `count` instances of which nothing exists yet. `desired` overrides fields of its spec."""
    synchronous_replicas = count // 2
    fields: dict[str, object] = {"number": synchronous_replicas, "storage": SIZE, **desired}
    return World(DesiredCluster("orders", instance_names(count), **fields))  # type: ignore[arg-type]


def ready_cluster(count: int = 3, **desired: object) -> World:
    """Return a cluster that has converged, with an empty action log."""
    cluster = new_cluster(count, **desired)
    plan = cluster.settle()
    assert plan.verdict.readiness is Readiness.READY, plan.verdict
    cluster.log.clear()
    return cluster
