"""Read what a conversion needs to know about the source database."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import cast

from matriarch.cli.terminal import usage
from matriarch.jobs.topology_spec import EngineName, Table, Topology
from matriarch.kube.client import Object
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.hints import GUIDE, TRIGGER_PARAMETER
from matriarch.topology.citus.review.run import (
    Changes,
    Review,
    keep_unique_names,
    propose_reference_tables,
    review_database,
)
from matriarch.topology.citus.rules import keys_to_accept
from matriarch.topology.conversion.obstacles import read_obstacles
from matriarch.topology.conversion.shard_keys import read_proposal
from matriarch.topology.engine import Obstacle

_DATABASE = """
SELECT datname, pg_catalog.pg_get_userbyid(datdba) AS owner, pg_catalog.pg_database_size(oid) AS size,
       pg_catalog.pg_encoding_to_char(encoding) AS encoding, datcollate,
       pg_catalog.to_json(d) ->> 'datlocprovider' AS provider,
       coalesce(pg_catalog.to_json(d) ->> 'datlocale', pg_catalog.to_json(d) ->> 'daticulocale') AS locale
  FROM pg_catalog.pg_database d WHERE datname = pg_catalog.current_database()
"""
_ENGINE_NOTES = {
    "pglogical": "Give the application the key home-uri of the new Secret. Only the home writer may change tables with "
    "a second unique key, and only a Migration may change the schema. See docs/advanced/writers.md.",
    "fdw": "With fdw, a transaction writes to one shard, and some statements fail. The application's queries were not "
    "checked: read docs/advanced/fdw.md, and test it on a converted copy.",
    "citus": f"The application's queries were not checked: read {GUIDE}, and test it on a converted copy.",
}
_HAS_CITUS = "SELECT EXISTS (SELECT FROM pg_catalog.pg_available_extensions WHERE name = 'citus')"
_REFERENCE_TABLES = (
    "The tables in referenceTables are copied only because a function, rule, policy or column depends on them. To keep "
    "one on the coordinator, drop that object, plan again, and create it again after the conversion."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanOptions:
    mode: str
    count: int = 2  # of writers or shards
    engine: EngineName | None = None
    buckets: int = 12
    tables: tuple[Table, ...] = ()
    unenforced: bool = False
    allow_triggers: bool = False
    image: str | None = None
    target: str | None = None
    backup: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Survey:
    topology: Topology
    version: str
    size_bytes: int
    locale: dict[str, str]  # fields of `spec.bootstrap`
    obstacles: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    changes: Changes = field(default_factory=Changes)
    has_citus: bool = False  # in the source's image


def parse_engine(text: str | None) -> EngineName | None:
    if text not in (None, "citus", "fdw"):
        usage(f"--engine must be citus or fdw, not {text}.")
    return cast("EngineName | None", text)


def parse_tables(entries: Sequence[str]) -> tuple[Table, ...]:
    tables: dict[tuple[str, str], Table] = {}
    for entry in entries:
        qualified, _, key = entry.rpartition("=")
        schema, name = qualified.split(".", 1) if "." in qualified else ("public", qualified)
        if not (schema and name and key):
            usage(f"--table must be TABLE=COLUMN or SCHEMA.TABLE=COLUMN, not {entry}.")
        if (schema, name) in tables:
            usage(f"--table names {qualified} twice. A table has one shard key.")
        tables[schema, name] = Table(schema=schema, name=name, key=key)
    return tuple(tables.values())


async def survey_database(session: Connection, options: PlanOptions, source: Object | None) -> Survey:
    """`source` is the DatabaseCluster, or None for a URL."""
    (database,) = await session.fetch(_DATABASE)
    is_sharded = options.mode == "sharded"
    whole_server = source is not None
    version = session.get_server_version().major
    has_citus = await session.fetchval(_HAS_CITUS)
    engine: EngineName = (options.engine or "citus") if is_sharded else "pglogical"
    listed = options.tables if is_sharded else ()
    if is_sharded and not listed:
        listed = await read_proposal(session, options.buckets, expect_tenants=engine == "citus")
    topology = Topology(
        engine=engine,
        database=database["datname"],
        owner=database["owner"],
        members=(),
        tables=listed,
        buckets=options.buckets,
        home_writer=None if is_sharded else "w1",
    )
    review = Review()
    proposal_notes: list[str] = []
    if topology.engine == "citus":
        topology = replace(topology, unlisted_tables="coordinator")
        if not options.tables:
            tables, proposal_notes = await keep_unique_names(session, topology)
            topology = replace(topology, tables=tables)
        topology = replace(topology, reference_tables=await propose_reference_tables(session, topology))
        review = await review_database(session, topology)
    found = await read_obstacles(session, topology, whole_server=whole_server)
    notes = [_ENGINE_NOTES[topology.engine], *proposal_notes, *review.notes]
    if topology.reference_tables:
        notes.append(_REFERENCE_TABLES)
    if options.unenforced:
        lost = (each for each in found if each.unenforced and each.foreign_key not in review.kept_keys)
        notes += [f"Accepted by --unenforced: {obstacle.message}" for obstacle in lost]
        topology = _accept_lost_keys(topology, found)
        found = await read_obstacles(session, topology, whole_server=whole_server)
    if options.allow_triggers:
        triggers = [obstacle for obstacle in found if obstacle.parameter == TRIGGER_PARAMETER]
        notes += [f"Accepted by --allow-triggers: {obstacle.message}" for obstacle in triggers]
        found = [obstacle for obstacle in found if obstacle not in triggers]
    obstacles = [_with_option(obstacle, review) for obstacle in found]
    if is_sharded and not topology.tables:
        cause = "Each proposed table would lose a unique name" if listed else "No table has a key to shard by"
        obstacles.append(f"{cause}. Name the tables with --table TABLE=COLUMN.")
    elif is_sharded and not options.tables:
        root = listed[0]
        notes.append(
            f"The proposed tables follow the foreign keys to {root.name}.{root.key}. --table replaces them. Use it on "
            "a database with few rows, because the proposal depends on the tables' sizes."
        )
    locale = {"encoding": database["encoding"]} if database["encoding"] != "UTF8" else {}
    if database["provider"] == "i":
        locale |= {"localeProvider": "icu", "locale": database["locale"]}
    elif database["provider"] != "b":
        locale |= {"localeProvider": "libc", "locale": database["datcollate"]}
    return Survey(
        topology=topology,
        version=str(version),
        size_bytes=database["size"],
        locale=locale,
        obstacles=tuple(obstacles),
        notes=tuple(notes),
        changes=review.changes,
        has_citus=has_citus,
    )


def _accept_lost_keys(topology: Topology, obstacles: Sequence[Obstacle]) -> Topology:
    """Citus accepts keys by name, and fdw only for a whole table."""
    key_names = keys_to_accept(obstacles)
    affected = {obstacle.unenforced for obstacle in obstacles}
    tables = []
    for table in topology.tables:
        name = (table.schema, table.name)
        if name in key_names:
            tables.append(replace(table, unenforced_keys=tuple(key_names[name])))
        else:
            tables.append(replace(table, unenforced=name in affected))
    return replace(topology, tables=tuple(tables))


def _with_option(obstacle: Obstacle, review: Review) -> str:
    """Add how this command removes the obstacle."""
    if obstacle.foreign_key in review.kept_keys:
        return f"{obstacle.message} (The printed SQL keeps this key.)"
    if obstacle.unenforced:
        return f"{obstacle.message} (--unenforced sets that.)"
    if obstacle.parameter == TRIGGER_PARAMETER:
        return f"{obstacle.message} (--allow-triggers sets the parameter.)"
    return obstacle.message
