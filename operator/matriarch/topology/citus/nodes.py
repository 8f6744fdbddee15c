"""Match the nodes in the coordinator's catalog with the cluster's shards.

A shard is registered by its Service name, so a failover changes nothing in the catalog. The catalog of a restored copy
has unreachable addresses instead. Its shards are recognized by their group number, which is part of their data.

With `unlistedTables: coordinator`, the coordinator is a node too. It then connects to itself as the client's role,
whose password the operator does not know, so those connections use its Unix socket and peer authentication.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Member, Topology
from matriarch.postgres.conninfo import conninfo_value
from matriarch.postgres.restored_hosts import UNREACHABLE_PREFIX
from matriarch.sql.sessions import Connection

_NODES = """
    SELECT nodeid, groupid, nodename, nodeport, shouldhaveshards,
           (SELECT count(DISTINCT (colocationid, shardminvalue))
            FROM pg_dist_placement p JOIN pg_dist_shard USING (shardid) JOIN pg_dist_partition USING (logicalrelid)
            WHERE p.groupid = n.groupid AND repmodel = 's')
    FROM pg_dist_node n WHERE groupid <> 0 AND noderole = 'primary' ORDER BY nodeid
"""
_COORDINATOR = "SELECT nodeid, groupid, nodename, nodeport FROM pg_dist_node WHERE groupid = 0 AND noderole = 'primary'"
# Citus does not copy this table to the shards, which therefore use the coordinator's Service.
_USE_SOCKET = """
    INSERT INTO pg_dist_poolinfo SELECT nodeid, $1 FROM pg_dist_node LEFT JOIN pg_dist_poolinfo USING (nodeid)
    WHERE groupid = 0 AND noderole = 'primary' AND poolinfo IS DISTINCT FROM $1
    ON CONFLICT (nodeid) DO UPDATE SET poolinfo = excluded.poolinfo
"""
_SET_ADDRESS = """
    UPDATE pg_dist_node SET nodename = $2, nodeport = $3
    WHERE nodeid IN (SELECT nodeid FROM pg_dist_node WHERE groupid = $1 AND noderole = 'primary' FOR UPDATE SKIP LOCKED)
"""
_SHARD = """
    SELECT (SELECT groupid FROM pg_dist_local_group), extract(epoch FROM now() - min(prepared))::float8,
           (SELECT coalesce(max(apply_error_count + sync_error_count), 0) FROM pg_stat_subscription_stats
            WHERE starts_with(subname, 'citus_shard_move_')),
           (SELECT coalesce(extract(epoch FROM now() - min(waitstart)), 0)::float8
            FROM pg_locks JOIN pg_stat_activity USING (pid)
            WHERE application_name ~* '^citus(_rebalancer|_shard_move_| background task)'
               OR backend_type = 'walsender' AND query LIKE '%citus_shard_move_%'),
           EXISTS (SELECT FROM pg_dist_node WHERE starts_with(nodename, $1))
    FROM pg_prepared_xacts WHERE database = current_database()
"""


@dataclass(frozen=True, slots=True)
class Node:
    """A row of `pg_dist_node`."""

    id: int
    group: int
    host: str
    port: int
    takes_buckets: bool = True
    buckets: int = 0


@dataclass(frozen=True, slots=True)
class ShardFacts:
    group: int  # 0 until the shard is registered for the first time
    oldest_prepared_seconds: float | None = None
    move_errors: int = 0  # how often applying the changes of a moving bucket has failed
    move_wait_seconds: float = 0.0  # how long a move has waited for a lock or an open transaction
    lacks_addresses: bool = False  # after a restore


async def read_nodes(coordinator: Connection) -> list[Node]:
    return [Node(*row) for row in await coordinator.fetch(_NODES)]


async def read_shard(shard: Connection) -> ShardFacts:
    return ShardFacts(*(await shard.fetch(_SHARD, UNREACHABLE_PREFIX))[0])


def shards_of(topology: Topology) -> list[Member]:
    return [member for member in topology.members if member.role == "shard"]


def is_at(node: Node, member: Member) -> bool:
    return (node.host, node.port) == (member.host, member.port)


def match_nodes(nodes: Sequence[Node], shards: Sequence[Member], facts: Mapping[str, ShardFacts]) -> dict[str, Node]:
    """Return the node of each registered shard. `facts` has the shards that responded. Pure.

    Raises Refused if the coordinator and the shards do not have the same cluster's data, and Unavailable if that is not
    known yet.
    """
    if not nodes and (used := [name for name, shard in facts.items() if shard.group]):
        raise Refused(
            f"The coordinator knows no shards, but {', '.join(used)} has been registered before. The coordinator has "
            "lost its data or the Citus extension. Restore a backup into a new cluster.",
            reason="CoordinatorDataLost",
        )
    by_group = {shard.group: name for name, shard in facts.items()}
    matched = {}
    for node in nodes:
        name = by_group.get(node.group) or next((shard.name for shard in shards if is_at(node, shard)), None)
        if name is None and len(facts) < len(shards):
            raise Unavailable("Waiting for all restored shards to start.", reason="MemberUnreachable")
        found = facts.get(name or "")
        # A shard's group number is still 0 while the transaction that registered it is prepared.
        if name is None or (found and found.group != node.group and found.oldest_prepared_seconds is None):
            host = node.host.removeprefix(UNREACHABLE_PREFIX)
            raise Refused(
                f"No shard has the data that the coordinator expects at {host}. If this is a restored copy, it "
                "needs as many shards as its backup. Otherwise restore a backup into a new cluster.",
                reason="ShardDataLost",
            )
        matched[name] = node
    return matched


async def update_addresses(coordinator: Connection, topology: Topology, nodes: Mapping[str, Node]) -> None:
    """Point the nodes of a restored copy to its own members. Citus passes the new addresses on to them."""
    if row := await coordinator.fetchrow(_COORDINATOR):
        nodes = {**nodes, topology.members[0].name: Node(*row)}
    stale = {name: node for name, node in nodes.items() if not is_at(node, topology.member(name))}
    if stale:
        async with coordinator.transaction():
            for name, node in stale.items():
                member = topology.member(name)
                await coordinator.execute("SELECT citus_update_node($1, $2, $3)", node.id, member.host, member.port)


async def update_shard_addresses(shard: Connection, topology: Topology, nodes: Mapping[str, Node]) -> None:
    """Give a restored shard the members' addresses. Citus sends none to a shard that was restored alone."""
    by_group = {node.group: topology.member(name) for name, node in nodes.items()}
    by_group[0] = topology.members[0]
    await shard.executemany(_SET_ADDRESS, [(group, member.host, member.port) for group, member in by_group.items()])


async def register_coordinator(coordinator: Connection, member: Member) -> None:
    """Make the coordinator a node that takes no buckets."""
    socket_folder = await coordinator.fetchval("SHOW unix_socket_directories")
    async with coordinator.transaction():
        if not await coordinator.fetchrow(_COORDINATOR):
            await coordinator.execute("SELECT citus_set_coordinator_host($1, $2)", member.host, member.port)
        await coordinator.execute(_USE_SOCKET, f"host={conninfo_value(socket_folder)}")


async def require_registered(coordinator: Connection, topology: Topology) -> None:
    """Raises Unavailable unless Citus runs with shards of this cluster, and with no others."""
    installed = await coordinator.fetchval("SELECT true FROM pg_extension WHERE extname = 'citus'")
    nodes = await read_nodes(coordinator) if installed else []
    if not nodes or not all(any(is_at(node, shard) for shard in shards_of(topology)) for node in nodes):
        raise Unavailable("the shards are not registered with the coordinator yet", reason="ClusterUnavailable")
