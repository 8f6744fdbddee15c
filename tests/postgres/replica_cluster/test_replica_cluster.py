"""Test a replica cluster: cloning, streaming, rewind after a source failover, and promotion after a clean stop."""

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
    one = await box.primary()
    two = await clone_from_source(box, 2, one)
    three = await clone_cascading(box, 3, two)
    await one.sql("CREATE TABLE t AS SELECT 1 AS i")
    for member in (two, three):
        await eventually(lambda m=member: _query_returns(m, "SELECT i FROM t", 1), f"the row at {member.instance}")
        with pytest.raises(Exception, match="read-only transaction"):
            await member.sql("INSERT INTO t VALUES (2)")
    (sender,) = await one.server.queries.replication()
    assert (sender.role, sender.application_name) == (SOURCE_ROLE, "replica dr/orders-2")
    assert await one.server.slots.terminate_foreign_walsenders({"orders-2-aaaa": two.address}) == []
    assert await two.value("SHOW sync_replication_slots") == "off"
    assert await three.value("SHOW sync_replication_slots") == "off"


async def test_cutting_the_stream_also_removes_source_credentials(box: Box) -> None:
    one = await box.primary()
    two = await clone_from_source(box, 2, one)
    await two.server.following.cut_stream()
    assert two.children("walreceiver") == []
    assert not (two.paths.stream / "pg_service.conf").exists()
    await two.server.following.attach(external_upstream(two, one))
    await eventually(lambda: _is_streaming(two), "it streams again")


async def test_identify_returns_source_status_or_connection_error(box: Box) -> None:
    one = await box.primary()
    two = box.member(2)
    mount_source_secret(two, box.ca)
    source_status = await two.server.source.identify(external_upstream(two, one))
    control = await one.server.queries.status()
    assert control is not None
    assert source_status == SourceStatus(control.system_identifier, 1)
    with pytest.raises(Unavailable, match="rejects replication connection"):
        await two.server.source.identify(external_upstream(two, one, role="nobody"))
    mount_source_secret(two, CertificateAuthority())  # another cluster's CA
    with pytest.raises(Unavailable, match="SSL error"):
        await two.server.source.identify(external_upstream(two, one))
    await one.server.lifecycle.stop("fast")
    with pytest.raises(Unavailable, match="cannot query"):
        await two.server.source.identify(external_upstream(two, one))


async def test_external_server_can_be_followed_with_a_password(box: Box) -> None:
    """The source can be any PostgreSQL server that has a replication role. No client certificate is needed."""
    one = await box.primary()
    await one.sql("CREATE ROLE copier LOGIN REPLICATION PASSWORD 'a:b\\c'")
    hba = one.paths.pgdata / "pg_hba.conf"
    hba.write_text("hostssl replication copier all scram-sha-256\n" + hba.read_text())
    await one.server.handle.reload()
    two = box.member(2)
    folder = box.root / "password"
    folder.mkdir()
    (folder / "password").write_text("a:b\\c\n")
    shutil.copy(one.paths.secret / "ca.crt", folder)
    two.paths = replace(two.paths, source=folder)
    two.server = two.new_agent()
    upstream = external_upstream(two, one, role="copier")
    await eventually(lambda: _can_identify(two, upstream), "the password is accepted")
    await two.server.cloning.clone(upstream)
    await two.server.lifecycle.start_standby(upstream)
    await eventually(lambda: _is_streaming(two), "it streams")
    (folder / "password").write_text("wrong")
    with pytest.raises(Unavailable, match="password authentication failed"):
        await two.server.source.identify(upstream)


async def _can_identify(member: Member, upstream: Upstream) -> bool:
    try:
        await member.server.source.identify(upstream)
    except Unavailable:
        return False
    return True


async def test_a_failover_of_the_source_is_followed(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    three = await clone_from_source(box, 3, one)
    four = await clone_cascading(box, 4, three)
    lsn = await one.server.quorum.write_record()
    await one.server.quorum.confirm_flushed(lsn, [two.name], 1)
    await eventually(lambda: _has_replayed(three, lsn), "the replica cluster has replayed all WAL")
    one.kill()
    await promote(two, 5)
    source_status = await three.server.source.identify(external_upstream(three, two))
    assert source_status.timeline == 5
    position = await three.server.following.vote_position()
    assert verdict(position, _lease(), source_status, source_status.system_identifier).kind == "attach"
    await three.server.following.attach(external_upstream(three, two), line=source_status.line)
    await two.sql("CREATE TABLE t AS SELECT 1 AS i")
    for member in (three, four):
        await eventually(lambda m=member: _query_returns(m, "SELECT i FROM t", 1), f"the row at {member.instance}")
    assert four.server.postmaster() is not None


async def test_writes_lost_in_source_failover_are_rewound_on_both_instances(box: Box) -> None:
    """The old primary sent WAL to the replica cluster but not to its own voter, which was then elected."""
    one = await box.primary()
    two = await box.standby(2, one)
    three = await clone_from_source(box, 3, one)
    four = await clone_cascading(box, 4, three)
    await two.server.following.cut_stream()
    await one.sql("CREATE TABLE lost AS SELECT generate_series(1, 1000) AS i")
    lsn = await one.server.quorum.write_record()
    for member in (three, four):
        await eventually(lambda m=member: _has_replayed(m, lsn), "the WAL that the voter lacks is replayed")
    one.kill()
    await promote(two, 4)
    await two.sql("CREATE TABLE kept AS SELECT 1 AS i")
    source_status = await three.server.source.identify(external_upstream(three, two))
    found = verdict(
        await three.server.following.vote_position(), _lease(), source_status, source_status.system_identifier
    )
    assert found.kind == "rewind"

    assert await three.server.lifecycle.stop("fast")
    assert (await three.server.cloning.rewind(external_upstream(three, two))).done
    await three.server.lifecycle.start_standby(external_upstream(three, two), line=source_status.line)
    await eventually(lambda: _query_returns(three, "SELECT i FROM kept", 1), "the designated primary follows")
    assert not await three.value("SELECT to_regclass('lost') IS NOT NULL")

    # The second instance rewinds from a standby, because this site has no primary.
    upstream = replace(four.upstream(three), copies_slots=False)
    assert await four.server.lifecycle.stop("fast")
    await three.server.slots.ensure_slots({four.slot: None})
    assert (await four.server.cloning.rewind(upstream)).done
    await four.server.lifecycle.start_standby(upstream, line=source_status.line)
    await eventually(lambda: _query_returns(four, "SELECT i FROM kept", 1), "the cascading instance follows")
    assert not await four.value("SELECT to_regclass('lost') IS NOT NULL")


async def test_old_primary_follows_without_rewind_after_clean_stop(box: Box) -> None:
    """Demote the source, promote the replica at the token's position, and reverse the replication."""
    one = await box.primary()
    ca = box.ca
    two = await clone_from_source(box, 2, one)
    await one.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    await one.server.quorum.checkpoint()
    assert await one.server.lifecycle.stop("fast")
    control = await one.server.datadir.control_data()
    assert control is not None
    assert control.state == "shut down"
    await eventually(lambda: _has_replayed(two, control.checkpoint + 1), "the shutdown's checkpoint is replayed")
    await two.server.following.cut_stream()
    position = await two.server.following.vote_position()
    assert position.timeline == control.timeline
    assert position.lsn > control.checkpoint

    mount_source_secret(one, ca)
    await one.server.datadir.recover_interrupted()
    await one.server.lifecycle.start_standby(None)
    assert await one.server.following.vote_position() == position  # nothing was written at this start
    with pytest.raises(Exception, match="read-only"):
        await one.sql("INSERT INTO t VALUES (0)")

    await promote(two, 3)
    await two.sql("INSERT INTO t VALUES (2000)")
    source_status = await one.server.source.identify(external_upstream(one, two))
    assert (
        verdict(
            await one.server.following.vote_position(), _lease(), source_status, source_status.system_identifier
        ).kind
        == "attach"
    )
    await one.server.following.attach(external_upstream(one, two), line=source_status.line)
    await eventually(lambda: _query_returns(one, "SELECT max(i) FROM t", 2000), "the old primary follows")
    assert await one.value("SELECT count(*) FROM t") == 1001


async def test_an_older_server_is_not_followed_backwards(box: Box) -> None:
    one = await box.primary()
    two = await clone_from_source(box, 2, one)
    await promote(two, 2)
    source_status = await two.server.source.identify(external_upstream(two, one))
    found = verdict(WalPosition(2, 1 << 30), _lease(), source_status, source_status.system_identifier)
    assert found.kind == "wait"
    assert "older server" in found.why


def _lease() -> LeaseState:
    return LeaseState(epoch=1, holder=None, bootstrap="orders-2", mode="follow")


async def _has_replayed(member: Member, lsn: int) -> bool:
    status = await member.server.queries.status()
    return status is not None and status.replayed_lsn >= lsn
