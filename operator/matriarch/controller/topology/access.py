"""Describe a multi-primary or sharded cluster to its engine, and give the engine access to the members."""

from __future__ import annotations

import functools
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.controller.env import Env
from matriarch.controller.topology.journal import StoredJournal, read_journal
from matriarch.controller.topology.objects import password_in
from matriarch.controller.topology.view import TopologyView, read_view
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.topology.members import role_of
from matriarch.decide.verdict import Readiness
from matriarch.jobs.topology_spec import EngineName, Member, Topology
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.members import CONVERTING
from matriarch.resources.topology import member_cluster
from matriarch.sql.sessions import Connection, open_session
from matriarch.topology.engine import Members


def describe(view: TopologyView, journal: StoredJournal) -> Topology:
    """Return the engine's input. The engine must have been chosen."""
    blueprint = view.blueprint
    members = (
        Member(
            name=name,
            role=role_of(name),
            host=names.write_host(member_cluster(blueprint.name, name), blueprint.namespace),
            ready=view.member_facts(name, state).verdict.readiness is Readiness.READY,
            leaving=name not in view.wanted,
        )
        for name, state in journal.members.items()
        if state != "Removed"
    )
    return replace(describe_spec(view, journal.state["engine"]), members=tuple(members))


def describe_spec(view: TopologyView, engine: EngineName) -> Topology:
    """Return what the spec alone decides, without the members."""
    blueprint = view.blueprint
    return Topology(
        engine=engine,
        database=blueprint.defaults.database,
        owner=blueprint.defaults.owner,
        members=(),
        tables=view.tables,
        buckets=view.sharded.buckets or 12,
        home_writer=view.multi_primary.home_writer,
        converting=CONVERTING in blueprint.cluster.metadata.annotations,
        unlisted_tables=view.sharded.unlisted_tables or "reference",
        reference_tables=view.reference_tables,
    )


def members_of(view: TopologyView, journal: StoredJournal) -> Members:
    blueprint = view.blueprint
    topology = describe(view, journal)
    superuser = password_in(view, blueprint.superuser_secret)
    owner = password_in(view, blueprint.app_secret)
    authority = pki.text(view.existing.get(Ref("Secret", names.authority(blueprint.name))), "tls.crt")

    @functools.cache
    def tls(host: str) -> ssl.SSLContext:
        return sql.verifying_context(authority, host)

    @asynccontextmanager
    async def connect(member: Member, *, as_owner: bool = False) -> AsyncIterator[Connection]:
        if (address := view.addresses.get(member.name)) is None:
            raise Unavailable(f"member {member.name} has not started yet", reason="ClusterUnavailable")
        user, password = (topology.owner, owner) if as_owner else (sql.SUPERUSER, superuser)
        async with open_session(
            f"member {member.name}", address, topology.database, user, password, tls(member.host)
        ) as connection:
            yield connection

    return Members(topology=topology, connect=connect, superuser_password=superuser, owner_password=owner)


async def read_members(resource: Object, env: Env) -> Members:
    """Return access to a parent's members, for another reconciler. Raises Unavailable until its engine is chosen."""
    view = await read_view(resource, env)
    journal = await read_journal(env, view.blueprint.namespace, view.blueprint.name)
    if journal is None or "engine" not in journal.state:
        raise Unavailable(f"cluster {view.blueprint.name} has not started yet", reason="ClusterUnavailable")
    return members_of(view, journal)
