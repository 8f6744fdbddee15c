"""Test a replica cluster: cloning, streaming, rewind after a source failover, and promotion after a clean stop.

The designated primary (`designated`) streams from the source. The other instances (`cascading`) stream from it.
"""

from __future__ import annotations

import shutil
from dataclasses import replace

import asyncpg
import pytest

from matriarch.common.errors import Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.replica_cluster.source import SourceStatus, verdict
from matriarch.postgres.conninfo import Upstream
from matriarch.postgres.source_conninfo import SOURCE_ROLE
from matriarch.postgres.timeline import WalPosition
from tests.postgres.pgbox import Box, CertificateAuthority, Member, eventually, wait_streaming
from tests.postgres.replica_cluster.credentials import mount_source_secret

pytestmark = pytest.mark.timeout(300)


def external_upstream(member: Member, source: Member, **overrides: object) -> Upstream:
    """Return `source` as an external upstream, reached by its certificate name with the mounted Secret's keys."""
    upstream = Upstream(
        "the source",
        source.address,
        source.instance,
        "",
        f"replica dr/{member.instance}",
        SOURCE_ROLE,
        member.box.port,
        outside=True,
    )
    return replace(upstream, **overrides)  # type: ignore[arg-type]


async def clone_from_source(box: Box, number: int, source: Member) -> Member:
    member = box.member(number)
    mount_source_secret(member, box.ca)
    await member.server.cloning.clone(external_upstream(member, source))
    await member.server.lifecycle.start_standby(external_upstream(member, source))
    await eventually(lambda: _is_streaming(member), f"{member.instance} streams from the source")
    return member


async def clone_cascading(box: Box, number: int, source: Member) -> Member:
    """Clone another instance of the replica cluster from the designated primary."""
    member = box.member(number)
    await source.server.slots.ensure_slots({member.slot: None})
    upstream = replace(member.upstream(source), copies_slots=False)
    await member.server.cloning.clone(upstream)
    await member.server.lifecycle.start_standby(upstream)
    await wait_streaming(source, member)
    return member


async def promote(member: Member, claim: int) -> None:
    """Promote `member` as its agent would, without synchronous standbys."""
    await member.server.following.cut_stream()
    await member.server.quorum.set_standby_names("")
    await member.server.promotion.promote(claim)


async def _is_streaming(member: Member) -> bool:
    status = await member.server.queries.status()
    return status is not None and status.receiver is not None and status.receiver.status == "streaming"


async def _query_returns(member: Member, query: str, expected: object) -> bool:
    try:
        return await member.value(query) == expected
    except (asyncpg.PostgresError, OSError):
        return False  # the server has just started, or has not finished replaying the statement


async def test_clone_streams_with_mounted_certificate_and_other_instances_cascade(box: Box) -> None:
    source = await box.primary()
    designated = await clone_from_source(box, 2, source)
    cascading = await clone_cascading(box, 3, designated)
    await source.sql("CREATE TABLE t AS SELECT 1 AS i")
    for member in (designated, cascading):
        await eventually(lambda m=member: _query_returns(m, "SELECT i FROM t", 1), f"the row at {member.instance}")
        with pytest.raises(Exception, match="read-only transaction"):
            await member.sql("INSERT INTO t VALUES (2)")
    (sender,) = await source.server.queries.replication()
    assert (sender.role, sender.application_name) == (SOURCE_ROLE, "replica dr/orders-2")
    assert await source.server.slots.terminate_foreign_walsenders({"orders-2-aaaa": designated.address}) == []
    assert await designated.value("SHOW sync_replication_slots") == "off"
    assert await cascading.value("SHOW sync_replication_slots") == "off"


async def test_cutting_the_stream_also_removes_source_credentials(box: Box) -> None:
    source = await box.primary()
    designated = await clone_from_source(box, 2, source)
    await designated.server.following.cut_stream()
    assert designated.children("walreceiver") == []
    assert not (designated.paths.stream / "pg_service.conf").exists()
    await designated.server.following.attach(external_upstream(designated, source))
    await eventually(lambda: _is_streaming(designated), "it streams again")


async def test_identify_returns_source_status_or_connection_error(box: Box) -> None:
    source = await box.primary()
    designated = box.member(2)
    mount_source_secret(designated, box.ca)
    source_status = await designated.server.source.identify(external_upstream(designated, source))
    control = await source.server.queries.status()
    assert control is not None
    assert source_status == SourceStatus(control.system_identifier, 1)
    with pytest.raises(Unavailable, match="rejects replication connection"):
        await designated.server.source.identify(external_upstream(designated, source, role="nobody"))
    mount_source_secret(designated, CertificateAuthority())  # another cluster's CA
    with pytest.raises(Unavailable, match="SSL error"):
        await designated.server.source.identify(external_upstream(designated, source))
    await source.server.lifecycle.stop("fast")
    with pytest.raises(Unavailable, match="cannot query"):
        await designated.server.source.identify(external_upstream(designated, source))


async def test_external_server_can_be_followed_with_a_password(box: Box) -> None:
    """The source can be any PostgreSQL server that has a replication role. No client certificate is needed."""
    source = await box.primary()
    await source.sql("CREATE ROLE copier LOGIN REPLICATION PASSWORD 'a:b\\c'")
    hba = source.paths.pgdata / "pg_hba.conf"
    hba.write_text("hostssl replication copier all scram-sha-256\n" + hba.read_text())
    await source.server.handle.reload()
    designated = box.member(2)
    folder = box.root / "password"
    folder.mkdir()
    (folder / "password").write_text("a:b\\c\n")
    shutil.copy(source.paths.secret / "ca.crt", folder)
    designated.paths = replace(designated.paths, source=folder)
    designated.server = designated.new_agent()
    upstream = external_upstream(designated, source, role="copier")
    await eventually(lambda: _can_identify(designated, upstream), "the password is accepted")
    await designated.server.cloning.clone(upstream)
    await designated.server.lifecycle.start_standby(upstream)
    await eventually(lambda: _is_streaming(designated), "it streams")
    (folder / "password").write_text("wrong")
    with pytest.raises(Unavailable, match="password authentication failed"):
        await designated.server.source.identify(upstream)


async def _can_identify(member: Member, upstream: Upstream) -> bool:
    try:
        await member.server.source.identify(upstream)
    except Unavailable:
        return False
    return True


async def test_a_failover_of_the_source_is_followed(box: Box) -> None:
    old_source = await box.primary()
    new_source = await box.standby(2, old_source)
    designated = await clone_from_source(box, 3, old_source)
    cascading = await clone_cascading(box, 4, designated)
    lsn = await old_source.server.quorum.write_record()
    await old_source.server.quorum.confirm_flushed(lsn, [new_source.name], 1)
    await eventually(lambda: _has_replayed(designated, lsn), "the replica cluster has replayed all WAL")
    old_source.kill()
    await promote(new_source, 5)
    source_status = await designated.server.source.identify(external_upstream(designated, new_source))
    assert source_status.timeline == 5
    position = await designated.server.following.vote_position()
    assert verdict(position, _lease(), source_status, source_status.system_identifier).kind == "attach"
    await designated.server.following.attach(external_upstream(designated, new_source), line=source_status.line)
    await new_source.sql("CREATE TABLE t AS SELECT 1 AS i")
    for member in (designated, cascading):
        await eventually(lambda m=member: _query_returns(m, "SELECT i FROM t", 1), f"the row at {member.instance}")
    assert cascading.server.postmaster() is not None


async def test_writes_lost_in_source_failover_are_rewound_on_both_instances(box: Box) -> None:
    """The old primary sent WAL to the replica cluster but not to its own voter, which was then elected."""
    old_source = await box.primary()
    new_source = await box.standby(2, old_source)
    designated = await clone_from_source(box, 3, old_source)
    cascading = await clone_cascading(box, 4, designated)
    await new_source.server.following.cut_stream()
    await old_source.sql("CREATE TABLE lost AS SELECT generate_series(1, 1000) AS i")
    lsn = await old_source.server.quorum.write_record()
    for member in (designated, cascading):
        await eventually(lambda m=member: _has_replayed(m, lsn), "the WAL that the voter lacks is replayed")
    old_source.kill()
    await promote(new_source, 4)
    await new_source.sql("CREATE TABLE kept AS SELECT 1 AS i")
    source_status = await designated.server.source.identify(external_upstream(designated, new_source))
    decision = verdict(
        await designated.server.following.vote_position(), _lease(), source_status, source_status.system_identifier
    )
    assert decision.kind == "rewind"

    assert await designated.server.lifecycle.stop("fast")
    assert (await designated.server.cloning.rewind(external_upstream(designated, new_source))).done
    await designated.server.lifecycle.start_standby(external_upstream(designated, new_source), line=source_status.line)
    await eventually(lambda: _query_returns(designated, "SELECT i FROM kept", 1), "the designated primary follows")
    assert not await designated.value("SELECT to_regclass('lost') IS NOT NULL")

    # The second instance rewinds from a standby, because this site has no primary.
    upstream = replace(cascading.upstream(designated), copies_slots=False)
    assert await cascading.server.lifecycle.stop("fast")
    await designated.server.slots.ensure_slots({cascading.slot: None})
    assert (await cascading.server.cloning.rewind(upstream)).done
    await cascading.server.lifecycle.start_standby(upstream, line=source_status.line)
    await eventually(lambda: _query_returns(cascading, "SELECT i FROM kept", 1), "the cascading instance follows")
    assert not await cascading.value("SELECT to_regclass('lost') IS NOT NULL")


async def test_old_primary_follows_without_rewind_after_clean_stop(box: Box) -> None:
    """Demote the source, promote the replica at the token's position, and reverse the replication."""
    old_primary = await box.primary()
    ca = box.ca
    new_primary = await clone_from_source(box, 2, old_primary)
    await old_primary.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    await old_primary.server.quorum.checkpoint()
    assert await old_primary.server.lifecycle.stop("fast")
    control = await old_primary.server.datadir.control_data()
    assert control is not None
    assert control.state == "shut down"
    await eventually(
        lambda: _has_replayed(new_primary, control.checkpoint + 1), "the shutdown's checkpoint is replayed"
    )
    await new_primary.server.following.cut_stream()
    position = await new_primary.server.following.vote_position()
    assert position.timeline == control.timeline
    assert position.lsn > control.checkpoint

    mount_source_secret(old_primary, ca)
    await old_primary.server.datadir.recover_interrupted()
    await old_primary.server.lifecycle.start_standby(None)
    assert await old_primary.server.following.vote_position() == position  # nothing was written at this start
    with pytest.raises(Exception, match="read-only"):
        await old_primary.sql("INSERT INTO t VALUES (0)")

    await promote(new_primary, 3)
    await new_primary.sql("INSERT INTO t VALUES (2000)")
    source_status = await old_primary.server.source.identify(external_upstream(old_primary, new_primary))
    old_position = await old_primary.server.following.vote_position()
    assert verdict(old_position, _lease(), source_status, source_status.system_identifier).kind == "attach"
    await old_primary.server.following.attach(external_upstream(old_primary, new_primary), line=source_status.line)
    await eventually(lambda: _query_returns(old_primary, "SELECT max(i) FROM t", 2000), "the old primary follows")
    assert await old_primary.value("SELECT count(*) FROM t") == 1001


async def test_an_older_server_is_not_followed_backwards(box: Box) -> None:
    old_primary = await box.primary()
    new_primary = await clone_from_source(box, 2, old_primary)
    await promote(new_primary, 2)
    source_status = await new_primary.server.source.identify(external_upstream(new_primary, old_primary))
    decision = verdict(WalPosition(2, 1 << 30), _lease(), source_status, source_status.system_identifier)
    assert decision.kind == "wait"
    assert "older server" in decision.why


def _lease() -> LeaseState:
    return LeaseState(epoch=1, holder=None, bootstrap="orders-2", mode="follow")


async def _has_replayed(member: Member, lsn: int) -> bool:
    status = await member.server.queries.status()
    return status is not None and status.replayed_lsn >= lsn
