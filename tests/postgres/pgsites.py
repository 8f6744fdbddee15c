"""Local sites that stream from each other, with their instances and agents.

The agent's loop and PostgreSQL are real. The API server is a dictionary with compare-and-swap. Each cluster starts with
one instance, so it has no heartbeat and no peers.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import asyncpg
import pytest

from matriarch.agent import settings
from matriarch.agent.api import Api as AgentApi
from matriarch.agent.config import ArchiveSettings, ClusterConfig, Environment, ReplicaConfig
from matriarch.agent.election.leases import Leases
from matriarch.agent.election.renewals import keep_renewing
from matriarch.agent.heartbeat.messages import HeartbeatState, HeartbeatView
from matriarch.agent.instance import Instance
from matriarch.agent.loop import Loop
from matriarch.agent.member_files import MemberFiles
from matriarch.agent.primary import leadership
from matriarch.agent.primary.passwords import MountedPasswords
from matriarch.agent.replica_cluster import role_changes
from matriarch.agent.standby import follow
from matriarch.agent.state import ConfigRead
from matriarch.agent.status import instance_status
from matriarch.agent.volume.archiving import ArchiverProcess
from matriarch.common.errors import Unavailable
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member as Named
from matriarch.decide.replica_cluster import designation, following
from matriarch.kube.errors import Conflict
from matriarch.postgres.config.preload import GateMode
from matriarch.postgres.config.settings import ServerSettings
from matriarch.postgres.conninfo import Upstream
from tests.postgres.pgbox import Box, Member, eventually
from tests.postgres.replica_cluster.credentials import mount_source_secret


class FakeLeaseApi:
    """A fake API server that holds one cluster's Lease.

    The next `responses_to_lose` writes are applied, but their responses are lost. While `unavailable` is set, every
    request fails.
    """

    def __init__(self, state: LeaseState) -> None:
        self.responses_to_lose = 0
        self.unavailable = False
        self.seen: Leases | None = None
        self.object = lease_codec.to_manifest(
            state, cluster="c", namespace="n", renew_time="t", labels={}, resource_version="1"
        )

    @property
    def state(self) -> LeaseState:
        return lease_codec.from_manifest(self.object).state

    async def get(self, *_: object, **__: object) -> dict[str, Any]:
        self._check_available()
        return copy.deepcopy(self.object)

    async def replace(self, obj: dict[str, Any], **_: object) -> dict[str, Any]:
        self._check_available()
        version = self.object["metadata"]["resourceVersion"]
        if obj["metadata"]["resourceVersion"] != version:
            raise Conflict("changed", status=409, reason="Conflict")
        self.object = copy.deepcopy(obj)
        self.object["metadata"]["resourceVersion"] = str(int(version) + 1)
        if self.responses_to_lose:
            self.responses_to_lose -= 1
            raise Unavailable("the answer was lost")
        return copy.deepcopy(self.object)

    def _check_available(self) -> None:
        if self.unavailable:
            raise Unavailable("the API server is unavailable")


class StandIn:
    """Fake an instance's supervisor, heartbeat and routing, and forward its requests to running peers."""

    def __init__(self, member: Member, cluster: dict[str, Site]) -> None:
        self.member = member
        self.cluster = cluster
        self.view = HeartbeatView(sequence=0)
        self.routed: dict[str, Any] = {}
        self.unavailable_at = 0
        self.is_unavailable = False

    async def send(self, state: HeartbeatState) -> None:
        # These tests never fence an instance, so the deadline is far in the future.
        self.view = replace(self.view, sequence=state.sequence, deadline=1 << 62 if state.fence else None)

    async def in_force(self, sequence: int, timeout: float) -> bool:
        return self.view.sequence >= sequence

    def last_routed_here(self, now: int) -> int:
        return 0

    async def arm(self) -> None: ...

    async def disarm(self) -> None: ...

    async def kill_others(self, timeout: float) -> bool:
        self.member.kill()
        return True

    async def get(self, instance: str, path: str, *name: str, **_: object) -> dict[str, Any] | None:
        if name:  # a request to the API server, which has no newer configuration
            return None
        assert path == "/v1/status"
        return await instance_status(self._peer(instance))

    async def post(self, instance: str, path: str, body: dict[str, Any], **_: object) -> dict[str, Any]:
        peer: Any = self._peer(instance)
        handlers: Any = AgentApi(peer, None, elect=peer, won=peer, switchover=peer, restart=peer)  # type: ignore[arg-type]
        found: dict[str, Any] = await getattr(handlers, path.rpartition("/")[2])(None, body)
        return found

    def _peer(self, instance: str) -> Instance:
        found = self.cluster.get(instance)
        if found is None or found.task is None or found.task.done():
            raise Unavailable(f"{instance} is unavailable")
        return found.instance

    async def write(self, epoch: int, wanted: dict[str, Any], **_: object) -> None:
        self.routed.update(wanted)

    async def route_writes_here(self, *_: object, **__: object) -> None: ...

    async def label(self, *_: object, **__: object) -> None: ...

    def forget_labels(self, *_: object) -> None: ...

    def busy(self, *_: object) -> bool:
        return False

    def routes_to(self, *_: object) -> bool:
        return True


class Site:
    """An instance and the agent that drives it; most clusters here have one."""

    def __init__(
        self, member: Member, api: FakeLeaseApi, replica: ReplicaConfig, cluster: dict[str, Site] | None = None
    ) -> None:
        self.member = member
        self.api = api
        self.replica = replica
        self.archive: ArchiveSettings | None = None
        self.wal_hours = 0
        self.cluster = {} if cluster is None else cluster
        self.cluster[member.instance] = self
        self.files = MemberFiles(member.paths.volume / "member")
        self.task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start a new agent, as when a Pod starts."""
        member = self.member
        stand_in: Any = StandIn(self.member, self.cluster)
        member.server = member.new_agent()
        await member.server.datadir.recover_interrupted()
        env = Environment("c", "n", member.instance, member.address, "pod", "node", "claim")
        leases = Leases(self.api, "c", "n", {}, keep=self._adopt_sentinel)  # type: ignore[arg-type]  # partial fake
        names = tuple(sorted(self.cluster))
        self.instance = Instance(
            env,
            self.files,
            stand_in,
            leases,
            stand_in,
            stand_in,
            member.server,
            stand_in,
            stand_in,
            config=ClusterConfig(
                1,
                names,
                len(names) - 1,
                required=False,
                replica=self.replica,
                archive=self.archive,
                replica_cluster_wal_hours=self.wal_hours,
            ),
            config_read=ConfigRead(fresh=True),
        )
        self.instance.addresses.update({n: s.member.address for n, s in self.cluster.items()})
        incarnation = self.files.incarnation()
        self.instance.me = Named(member.instance, incarnation.id) if incarnation else None
        self.instance.fencing.fenced_epoch = self.files.fenced()
        self.instance.election.promised = self.files.promise()
        if (cached := self.files.lease()) is not None:
            leases.state = lease_codec.decode(cached["state"])
        if member.server.postmaster() is not None:
            self.instance.server_role = "starting"
        self.task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        loop = Loop(self.instance)
        jobs = [self._watch(), keep_renewing(self.instance), role_changes.keep_designated(self.instance)]
        jobs.append(loop.source_archive.run())
        archiving = ArchiverProcess(self.instance, str(self.member.paths.run / "archive.sock"))
        if self.archive is not None:
            jobs.append(archiving.run())
        tasks = [asyncio.create_task(job) for job in jobs]
        try:
            await loop.run()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await archiving.stop()

    async def _watch(self) -> None:
        while True:
            with contextlib.suppress(Unavailable):
                self.instance.leases.observe(await self.api.get())
                self.instance.wake_loop()
            await asyncio.sleep(0.1)

    def _adopt_sentinel(self, state: LeaseState) -> None:
        self.files.write_lease({"state": lease_codec.encode(state)})

    async def crash(self) -> None:
        """Kill the agent and the server."""
        if self.task is not None:
            self.task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self.task
        self.member.kill()

    def configure_replica(self, **change: Any) -> None:
        self.replica = replace(self.replica, **change)
        assert self.instance.config is not None
        self.instance.config = replace(self.instance.config, replica=self.replica)
        self.instance.wake_loop()

    async def wait_primary(self) -> None:
        await eventually(lambda: self.instance.gate.state == "open", f"{self.member.instance} leads", within=60)

    async def wait_following(self) -> None:
        await eventually(
            lambda: self.instance.report.site.get("streaming"), f"{self.member.instance} follows", within=60
        )

    async def wait_demoted(self) -> str:
        await eventually(lambda: self.api.state.mode == "follow", "demoted", within=60)
        assert self.api.state.site is not None
        return self.api.state.site.demoted

    async def count(self) -> object:
        return await self.member.value("SELECT count(*) FROM t")

    async def wait_row_count(self, number: int, *, within: float = 30) -> None:
        async def has_rows() -> bool:
            try:
                return await self.count() == number
            except (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError):
                return False  # the server is still starting

        await eventually(has_rows, f"{number} rows at {self.member.instance}", within=within)


@asynccontextmanager
async def two_sites(box: Box, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Site, Site]]:
    """Yield two stopped sites, each configured as the other's source. `home` has a table `t`; `away` has no data."""
    monkeypatch.setattr(leadership, "read_passwords", lambda _: MountedPasswords("app", "secret", None, None))
    real_settings = settings.server_settings

    def local_settings(instance: Instance, names: str, *, gate: GateMode) -> ServerSettings:
        local = next(m for m in box.members if m.instance == instance.env.instance).settings
        generated = real_settings(instance, names, gate=gate)
        return replace(
            generated,
            parameters=local.parameters,
            preload=(),
            listen_addresses=local.listen_addresses,
            port=local.port,
            system_user=local.system_user,
        )

    monkeypatch.setattr(settings, "server_settings", local_settings)
    upstream = follow.Follower.upstream

    def local_upstream(self: follow.Follower, holder: Named, address: str) -> Upstream:
        return replace(upstream(self, holder, address), hostname=holder.instance, port=box.port)

    async def reachable(address: str) -> None: ...

    monkeypatch.setattr(follow.Follower, "upstream", local_upstream)
    monkeypatch.setattr(follow, "_reachable", reachable)
    monkeypatch.setattr(designation, "REPLACE_AFTER", 4 * designation.SECOND)
    home_member = await box.primary()
    away_member = box.member(2)
    await home_member.sql("CREATE TABLE t (i int)")
    status = await home_member.server.queries.status()
    assert status is not None
    assert await home_member.server.lifecycle.stop("fast")
    for member in (home_member, away_member):
        mount_source_secret(member, box.ca)

    def source(of: Member, *, enabled: bool) -> ReplicaConfig:
        return ReplicaConfig(enabled, of.address, box.port, ssl_mode="verify-ca")

    files = MemberFiles(home_member.paths.volume / "member")
    home_identity = Named(home_member.instance, files.ensure_incarnation("claim").id)
    home_lease = LeaseState(
        1, home_identity, home_member.instance, mode="alone", system_identifier=status.system_identifier, opened=True
    )
    home = Site(home_member, FakeLeaseApi(home_lease), source(away_member, enabled=False))
    away = Site(away_member, FakeLeaseApi(following.initial(away_member.instance)), source(home_member, enabled=True))
    try:
        yield home, away
    finally:
        for site in (home, away):
            await site.crash()
        # Let the source polls finish; each has a timeout. A closing event loop would hang if it cancelled a task that
        # is starting a subprocess.
        polls = [t for t in asyncio.all_tasks() if "_poll_source" in repr(t.get_coro())]
        if polls:
            await asyncio.wait(polls, timeout=60)
