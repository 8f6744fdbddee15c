"""Run the members of a topology as local PostgreSQL servers, and drive an engine as the controller does.

    await servers.start("fdw", "co", "s1", "s2", tables=(Table(name="orders", key="customer"),))
    await servers.settle()
    await servers.sql("co", "SELECT 1", as_owner=True)

Every member has a port of its own on 127.0.0.1, which stands for its write Service. All members share a CA.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import ssl
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from pathlib import Path
from typing import Any

import asyncpg

from matriarch.jobs.topology_spec import EngineName, Member, Role, Topology
from matriarch.postgres.sql import literal
from matriarch.postgres.standby_names import render_names
from matriarch.sql.sessions import Connection, open_session
from matriarch.topology.engine import Engine, Members, Operation, Outcome, load_engine
from tests.postgres import pgbox

HOST = "127.0.0.1"
ROLES: Mapping[str, Role] = {"w": "writer", "c": "coordinator", "s": "shard"}


class Killed(BaseException):
    """The controller was killed. No `except Exception` of an engine catches this."""


class MemoryJournal:
    """A Journal in memory. With `kill_after = n`, n more writes succeed, and the next raises Killed and is lost."""

    def __init__(self) -> None:
        self.data: dict[str, Any] = {}
        self.operation: Operation | None = None
        self.kill_after: int | None = None
        self._saved = "{}"

    def restart(self) -> None:
        """Forget what was not saved, as a new controller process would."""
        self.data = json.loads(self._saved)

    async def begin(self, operation: Operation) -> bool:
        if self.operation not in (None, operation):
            return False
        await self.save()
        self.operation = operation
        return True

    async def save(self) -> None:
        if self.kill_after == 0:
            self.kill_after = None
            raise Killed
        if self.kill_after is not None:
            self.kill_after -= 1
        self._saved = json.dumps(self.data)

    async def end(self) -> None:
        await self.save()
        self.operation = None


class Servers:
    """The members of one cluster. A test may replace `topology`, `journal` and `engine`."""

    topology: Topology
    engine: Engine

    def __init__(self, rootfs: Path, template: Path) -> None:
        self.rootfs = rootfs
        self.template = template
        self.ca = pgbox.CertificateAuthority()
        self.superuser_password = "super'secret"
        self.owner_password = "secret"
        self.journal = MemoryJournal()
        self.primaries: dict[str, pgbox.Member] = {}
        self.standbys: dict[str, pgbox.Member] = {}
        self._home = pgbox.make_box(rootfs, template)
        self._boxes = [self._home]
        self.ca.issue("client", self._home.root)
        self.ca_file = str(self._home.root / "ca.crt")
        self.tls = ssl.create_default_context(cafile=self.ca_file)

    async def start(self, engine: EngineName, *names: str, standby: bool = False, **topology: Any) -> None:
        """Start the members, whose names give their roles (w1, co, s1). `topology` has further fields of Topology."""
        self.engine = load_engine(engine)
        self.topology = Topology(
            engine=engine, database="app", owner="app", members=(), ca_file=self.ca_file, **topology
        )
        for name in names:
            await self.add(name, standby=standby)

    async def add(self, name: str, *, standby: bool = False, **settings: Any) -> pgbox.Member:
        """Start an empty member and append it to the topology. `settings` are fields of ServerSettings."""
        role = ROLES[name[0]]
        box = self.new_box()
        parameters = {"shared_buffers": "16MB", **self.engine.parameters(role), **settings.pop("parameters", {})}
        primary = await box.primary(parameters=parameters, superuser_access=True, **settings)
        await primary.sql(f"ALTER ROLE postgres PASSWORD {literal(self.superuser_password)}")
        await primary.sql(f"ALTER ROLE app PASSWORD {literal(self.owner_password)}")
        self.primaries[name] = primary
        member = Member(name=name, role=role, host=HOST, port=box.port)
        self.topology = replace(self.topology, members=(*self.topology.members, member))
        if standby:
            await self.add_standby(name)
        return primary

    def new_box(self) -> pgbox.Box:
        """Return a place for one member's instances, with a free port and this cluster's CA and passwords."""
        box = pgbox.make_box(self.rootfs, self.template)
        box.ca = self.ca
        mounted = {"superuser/password": self.superuser_password, "app/password": self.owner_password}
        for name, value in {**mounted, "app/username": "app"}.items():
            file = box.root / "logins" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(value)
        self._boxes.append(box)
        return box

    async def add_standby(self, name: str) -> pgbox.Member:
        """Give the member a synchronous standby, which also receives its failover slots."""
        primary = self.primaries[name]
        number = max(instance.number for instance in primary.box.members) + 1
        settings = primary.settings
        standby = await primary.box.standby(
            number, primary, parameters=settings.parameters, superuser_access=True, client_rules=settings.client_rules
        )
        await primary.server.quorum.set_standby_names(render_names(1, [standby.name]), slots=[standby.slot])
        self.standbys[name] = standby
        return standby

    async def fail_over(self, name: str) -> pgbox.Member:
        """Kill the primary and promote the standby, which restarts to take over the address. It has no standby."""
        self.primaries[name].kill()
        standby = self.standbys.pop(name)
        server = standby.server
        await server.following.cut_stream()
        end = await server.following.wait_for_end_of_wal()
        await server.quorum.set_standby_names("", slots=[])
        await server.promotion.promote(end.timeline + 1, timeout=60)
        assert await server.lifecycle.stop("fast")
        standby.address = HOST
        standby.settings = replace(standby.settings, listen_addresses=HOST, standby_names="")
        await standby.restart_agent()
        await standby.server.lifecycle.start_primary()
        self.primaries[name] = standby
        return standby

    def change(self, name: str, **fields: Any) -> None:
        """Change fields of a Member, such as `leaving=True`."""
        members = tuple(replace(each, **fields) if each.name == name else each for each in self.topology.members)
        self.topology = replace(self.topology, members=members)

    def remove(self, name: str) -> None:
        """Delete a member, as the controller does once it is Removed."""
        for instance in self.primaries.pop(name).box.members:
            instance.kill()
        self.standbys.pop(name, None)
        self.topology = replace(self.topology, members=tuple(m for m in self.topology.members if m.name != name))

    @property
    def members(self) -> Members:
        return Members(
            topology=self.topology,
            connect=self.connect,
            superuser_password=self.superuser_password,
            owner_password=self.owner_password,
        )

    def connect(self, member: Member | str, *, as_owner: bool = False) -> AbstractAsyncContextManager[Connection]:
        """Open a session as the controller does. Its search path is pg_catalog; see `client` for an ordinary one."""
        if isinstance(member, str):
            member = self.topology.member(member)
        user, password = ("app", self.owner_password) if as_owner else ("postgres", self.superuser_password)
        return open_session(f"member {member.name}", member.host, "app", user, password, self.tls, port=member.port)

    def url(self, name: str, user: str = "app", password: str | None = None) -> str:
        """Return the application's URL to a member."""
        address = f"{HOST}:{self.topology.member(name).port}"
        options = f"sslmode=verify-full&sslrootcert={self.ca_file}"
        return f"postgresql://{user}:{password or self.owner_password}@{address}/app?{options}"

    async def client(self, name: str) -> Connection:
        """Connect as the application does. The caller closes the connection."""
        return await asyncpg.connect(self.url(name), timeout=10)

    async def sql(self, name: str, query: str, *arguments: object, as_owner: bool = False) -> list[asyncpg.Record]:
        """Run one statement with default settings, as the superuser or the application."""
        session = await (self.client(name) if as_owner else self.primaries[name].connect())
        try:
            return await session.fetch(query, *arguments)
        finally:
            await session.close()

    async def value(self, name: str, query: str, *arguments: object, as_owner: bool = False) -> Any:
        return (await self.sql(name, query, *arguments, as_owner=as_owner))[0][0]

    async def reconcile(self) -> Outcome:
        """Call the engine once, with the journal as it was last saved."""
        self.journal.restart()
        return await self.engine.reconcile(self.members, self.journal)

    async def reconcile_until(
        self, condition: Callable[[Outcome], bool | Awaitable[bool]], *, within: float = 90.0
    ) -> Outcome:
        """Reconcile until the condition, which may be a coroutine function, holds. Killed passes through."""
        end = asyncio.get_running_loop().time() + within
        while True:
            outcome = await self.reconcile()
            result = condition(outcome)
            if await result if inspect.isawaitable(result) else result:
                return outcome
            assert asyncio.get_running_loop().time() < end, f"not within {within:g} s: {outcome}"
            await asyncio.sleep(min(outcome.requeue, 0.2))

    async def settle(self, *, within: float = 90.0) -> Outcome:
        """Reconcile until no operation or problem is left, and every member is Active, or Removed if it leaves."""
        return await self.reconcile_until(self.is_settled, within=within)

    def is_settled(self, outcome: Outcome) -> bool:
        states = {name: member.state for name, member in outcome.members.items()}
        expected = {member.name: "Removed" if member.leaving else "Active" for member in self.topology.members}
        links_up = all(link.up for link in outcome.links)
        return states == expected and links_up and not outcome.problems and self.journal.operation is None

    async def close(self) -> None:
        names = {primary.box.root: name for name, primary in self.primaries.items()}
        for box in self._boxes:
            if box.members:
                print(f"=== member {names.get(box.root, '(removed)')}")
            await box.close()
