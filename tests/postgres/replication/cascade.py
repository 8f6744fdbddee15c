"""Members that replicate in a cascade."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent import settings
from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.config import Environment, ReplicaConfig
from matriarch.agent.election.takeover import take_over
from matriarch.agent.heartbeat.messages import HeartbeatView
from matriarch.agent.instance import Instance
from matriarch.agent.member_files import MemberFiles
from matriarch.agent.primary import leadership
from matriarch.agent.primary.passwords import MountedPasswords
from matriarch.agent.primary.streams import ReplicaAddresses
from matriarch.agent.standby import follow
from matriarch.common.errors import Refused
from matriarch.decide.ha import takeover
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member as Named
from matriarch.decide.instance import relay
from matriarch.postgres.config.preload import GateMode
from matriarch.postgres.config.settings import ServerSettings
from matriarch.postgres.conninfo import Upstream
from tests.postgres import pgsites
from tests.postgres.pgbox import Box, eventually
from tests.postgres.pgsites import FakeLeaseApi, Site, StandIn


class Unfenced(StandIn):
    """Uses a heartbeat that always lets a primary in mode `quorum` continue."""

    @property
    def view(self) -> HeartbeatView:
        return replace(self._view, deadline=boottime() + SECOND)

    @view.setter
    def view(self, seen: HeartbeatView) -> None:
        self._view = seen

    async def get(self, instance: str, path: str, *name: str, **more: object) -> dict[str, Any] | None:
        return {} if path == "/v1/ping" else await super().get(instance, path, *name, **more)


@pytest.fixture
async def sites(box: Box, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> AsyncIterator[list[Site]]:
    """Yield three or more instances. The first is the primary, and the third cascades from the second."""
    monkeypatch.setattr(pgsites, "StandIn", Unfenced)
    monkeypatch.setattr(leadership, "read_passwords", lambda _: MountedPasswords("app", "secret", None, None))
    monkeypatch.setattr(relay, "MIN_HEALTHY_TIME", 3 * relay.SECOND)
    monkeypatch.setattr(relay, "FAULT_GRACE", 2 * relay.SECOND)
    monkeypatch.setattr(takeover, "SILENCE_TIMEOUT", takeover.SECOND)
    monkeypatch.setattr(Environment, "hostname", lambda _, instance: instance)  # as in the certificates here
    real_settings = settings.server_settings
    upstream = follow.Follower.upstream
    real_addresses = ReplicaAddresses

    def local_addresses(addresses: dict[str, str]) -> ReplicaAddresses:
        return real_addresses(dict.fromkeys(addresses, "127.0.0.1"))  # all local connections come from this address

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

    def local_upstream(self: follow.Follower, source: Named, address: str) -> Upstream:
        return replace(upstream(self, source, address), port=box.port)

    async def reachable(address: str) -> None: ...

    monkeypatch.setattr(leadership, "ReplicaAddresses", local_addresses)
    monkeypatch.setattr(settings, "server_settings", local_settings)
    monkeypatch.setattr(follow.Follower, "upstream", local_upstream)
    monkeypatch.setattr(follow, "_reachable", reachable)

    primary = await box.primary()
    await primary.sql("CREATE TABLE t (i int)")
    status = await primary.server.queries.status()
    assert status is not None
    assert await primary.server.lifecycle.stop("fast")
    holder = Named(primary.instance, MemberFiles(primary.paths.volume / "member").ensure_incarnation("claim").id)
    api = FakeLeaseApi(
        LeaseState(1, holder, primary.instance, mode="alone", system_identifier=status.system_identifier, opened=True)
    )
    cluster: dict[str, Site] = {}
    no_source = ReplicaConfig(enabled=False, host="")
    count = getattr(request, "param", 3)
    replicas = [box.member(number) for number in range(2, count + 1)]
    all_sites = [Site(member, api, no_source, cluster) for member in (primary, *replicas)]
    try:
        for site in all_sites:
            await start_cascading(site)
            if site is all_sites[0]:
                await site.wait_primary()
            else:
                await site.wait_row_count(0, within=60)
        yield all_sites
    finally:
        for site in all_sites:
            await site.crash()


async def start_cascading(site: Site) -> None:
    await site.start()
    configure_cascading(site, enabled=True)


def configure_cascading(site: Site, *, enabled: bool, number: int = 0) -> None:
    """Set the cascading configuration of `site`. By default (`number` = 0), the primary has no voters."""
    assert site.instance.config is not None
    cascading = {"orders-3": "orders-2"} if enabled else {}
    site.instance.config = replace(site.instance.config, number=number, cascading=cascading)


async def wait_streaming(upstream: Site, member: Site) -> None:
    """Wait until `member` streams from `upstream`."""

    async def is_streaming() -> bool:
        if upstream.instance.postgres.status is None:
            return False
        senders = await upstream.member.server.queries.replication()
        return any(s.application_name == str(member.instance.me) and s.state == "streaming" for s in senders)

    await eventually(is_streaming, f"{member.member.instance} streams from {upstream.member.instance}", within=60)


async def insert_rows(site: Site, rows: int) -> None:
    await site.member.sql(f"INSERT INTO t SELECT generate_series(1, {rows})")


async def force_takeover(site: Site) -> None:
    epoch = site.api.state.epoch

    async def taken() -> bool:
        try:
            await take_over(site.instance, epoch)
        except Refused:  # the old primary has not been silent for long enough
            return False
        return True

    await eventually(taken, "it takes over", within=30)
    await site.wait_primary()
