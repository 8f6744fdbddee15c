"""Test a replica cluster that follows its source's WAL archive, from a backup through failovers to promotion.

Only the API server is faked. The agents' loops, PostgreSQL, the archivers and the S3 server are real.
"""

from __future__ import annotations

import asyncio
import json
import shutil
from dataclasses import replace

import pytest

from matriarch.agent.volume.archiving import send_command
from matriarch.backup.postgresql.wal_archive import archiver
from tests.postgres.backup.bed import KEY
from tests.postgres.backup.conftest import s3server, short_folder, tools
from tests.postgres.pgbox import Box, Member, eventually
from tests.postgres.pgsites import Site
from tests.postgres.replica_cluster.credentials import mount_source_secret
from tests.postgres.replica_cluster.far_site import RemoteSite, far, follow_archive_only

__all__ = ["far", "s3server", "short_folder", "tools"]

pytestmark = [pytest.mark.timeout(400), pytest.mark.usefixtures("tools")]


async def test_archive_only_replica_follows_and_can_be_force_promoted(far: RemoteSite) -> None:
    home = far.home
    away = far.away
    await far.insert_row(1)
    await far.back_up()
    await far.insert_row(2)
    follow_archive_only(away)
    await away.start()
    await far.wait_row_count(2)
    await far.wait_replaying()
    assert away.instance.report.site["last_commit"]
    assert away.api.state.system_identifier == far.system
    await far.insert_row(3)
    await far.wait_row_count(3)

    # The source switches timeline in the middle of a segment, and skips timeline numbers.
    await far.insert_row(0, finished=False)
    home.configure_replica(enabled=True)
    await home.wait_demoted()
    home.configure_replica(enabled=False, forced=True)
    await home.wait_primary()
    timeline = home.api.state.timeline
    assert timeline > 2
    await far.insert_row(4)
    await far.wait_row_count(5)
    await eventually(lambda: away.api.state.timeline == timeline, "the timeline is recorded", within=30)

    # The source is lost after it has archived all its complete segments.
    await far.insert_row(5)
    newest = await home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn() - 16777216)")
    await eventually(lambda: newest in far.source_wal_files(), "the last segment is stored", within=60)
    await home.crash()
    before = far.source_wal_files()
    away.configure_replica(enabled=False, forced=True)
    await away.wait_primary()
    assert await away.count() == 6
    await away.member.sql("INSERT INTO t VALUES (6)")
    await away.member.sql("SELECT pg_switch_wal()")
    own_timeline = f"{away.api.state.timeline:08X}"
    await eventually(
        lambda: any(n[:8] == own_timeline and len(n) == 24 for n in far.replica_wal_files()), "its archive", within=60
    )
    assert far.source_wal_files() == before, "nothing is written to the source's folder"


async def test_promotion_by_token_works_through_the_archive(far: RemoteSite) -> None:
    """The shutdown checkpoint is in a segment that will never be full."""
    home = far.home
    away = far.away
    await far.insert_row(1)
    await far.back_up()
    follow_archive_only(away)
    await away.start()
    await far.wait_replaying()
    await far.insert_row(2, finished=False)
    home.configure_replica(enabled=True)
    token = await home.wait_demoted()
    await far.wait_row_count(2)
    await asyncio.sleep(3 * archiver.POLL_INTERVAL)  # The archiver sees that segment before the promotion.
    away.configure_replica(enabled=False, token=token)
    await away.wait_primary()
    await away.member.sql("INSERT INTO t VALUES (3)")
    assert await away.count() == 3
    await home.wait_following()  # by streaming, without a rewind
    await home.wait_row_count(3)

    # The unfinished segment is not taken for a damaged one, and does not hold up the archive.
    last = await away.member.value("SELECT pg_walfile_name(pg_switch_wal() - 1)")
    await eventually(lambda: last in far.replica_wal_files(), "the new timeline is archived", within=90)
    socket = str(away.member.paths.run / "archive.sock")

    async def has_no_backlog() -> bool:
        return json.loads(await send_command(socket, "status leads"))["pending"] == 0

    await eventually(has_no_backlog, "every file is dealt with", within=60)
    assert not (away.member.paths.pgdata.parent / "damaged-wal").exists()


async def test_archive_bridges_a_streaming_outage(far: RemoteSite) -> None:
    """The outage outlasts the source's WAL retention."""
    home = far.home
    away = far.away
    await away.start()
    await away.wait_following()
    host = away.replica.host
    away.configure_replica(host="127.0.0.99")
    await far.insert_row(1)
    await far.wait_replaying()
    await eventually(lambda: "127.0.0.99" in away.instance.report.site["problem"], "the unreachable host is reported")
    for row in (2, 3, 4):
        await far.insert_row(row)
    await far.wait_row_count(4)
    await away.crash()
    for row in (5, 6):
        await far.insert_row(row)
    now = str(await home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn())"))
    finished = {f.name for f in (home.member.paths.pgdata / "pg_wal").iterdir() if len(f.name) == 24 and f.name < now}
    await eventually(lambda: finished <= far.source_wal_files(), "they are stored", within=60)
    await home.member.sql("CHECKPOINT")
    remove_wal(home.member, now)
    away.replica = replace(away.replica, host=host)
    await away.start()
    await far.wait_row_count(6)
    await away.wait_following()
    await far.insert_row(7, finished=False)
    await far.wait_row_count(7)


def remove_wal(member: Member, before: str) -> None:
    """Remove old segments by hand, because a test writes too little for PostgreSQL to recycle them."""
    for file in (member.paths.pgdata / "pg_wal").iterdir():
        if len(file.name) == 24 and file.name < before:
            file.unlink()


async def test_wrong_archive_folder_and_missing_key_are_reported(far: RemoteSite) -> None:
    away = far.away
    await far.insert_row(1)
    await far.back_up()
    follow_archive_only(away)
    good = away.replica.archive
    assert good is not None
    other_folder = replace(good.bucket, prefix=f"{good.prefix}0")
    away.replica = replace(away.replica, archive=replace(good, bucket=other_folder))
    await away.start()
    await eventually(lambda: "is not a cluster's folder" in away.instance.report.reason, "another folder", within=60)
    away.configure_replica(archive=good)
    await far.wait_replaying()

    # The source's key is rotated before the replica site receives the new key.
    other = bytes(reversed(KEY.secret))
    (far.keys / "home" / "backup-key").write_bytes(other)
    await far.insert_row(2)
    await eventually(lambda: "key" in away.instance.report.site.get("problem", ""), "the key is missing", within=60)
    (far.keys / "away" / "backup-key").write_bytes(other)
    await far.wait_row_count(2)
    await far.wait_replaying()


@pytest.mark.parametrize("appears", ["pgdata.new", "pgdata"])
async def test_initial_restore_recovers_from_a_crash(far: RemoteSite, appears: str) -> None:
    """Crash during the restore, or after it but before the Lease records it."""
    away = far.away
    await far.insert_row(1)
    await far.back_up()
    await far.insert_row(2)
    follow_archive_only(away)
    await away.start()
    folder = away.member.paths.volume / appears
    await eventually((folder / "base").exists, "it is copied", within=60)
    await away.crash()
    assert away.api.state.epoch == 0
    await away.start()
    await far.wait_row_count(2)
    await far.wait_replaying()


async def test_archive_gap_is_reported_and_fixed_by_restoring_newer_backup(far: RemoteSite) -> None:
    away = far.away
    await far.insert_row(1)
    await far.back_up()
    follow_archive_only(away)
    await away.start()
    await far.wait_row_count(1)
    await away.crash()
    lost = str(await far.home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn())"))
    for row in (2, 3):
        await far.insert_row(row)
    await eventually(lambda: len([n for n in far.source_wal_files() if n >= lost]) >= 2, "they are stored", within=60)
    (far.home.member.paths.pgdata / "pg_wal" / lost).unlink(missing_ok=True)  # or the source would upload it again
    for entry in far.store.list("wal"):
        if lost in entry.key:
            far.store.delete(entry.key)
    await away.start()
    await eventually(
        lambda: f"missing {lost}" in away.instance.report.site.get("problem", ""), "the gap is reported", within=120
    )
    assert not away.instance.report.site["replays"]
    assert await away.count() == 1

    await far.back_up()
    await away.crash()
    shutil.rmtree(away.member.paths.pgdata)  # replace the volume, as the message advises
    for file in away.files.folder.iterdir():
        file.unlink()
    await away.start()
    await far.wait_row_count(3)
    await far.wait_replaying()


async def test_cascading_instance_takes_over_archive_replay(far: RemoteSite, box: Box) -> None:
    """When the designated primary is lost, the instance that cascaded from it reads the archive itself."""
    two = far.away
    await far.insert_row(1)
    await far.back_up()
    follow_archive_only(two)
    three = Site(box.member(3), two.api, two.replica, two.cluster)
    three.archive = two.archive
    mount_source_secret(three.member, box.ca)
    far.mount(three)
    await two.start()
    await far.wait_replaying()
    await three.start()
    await far.insert_row(2)
    await far.wait_row_count(2, three)
    await two.crash()
    await eventually(lambda: three.api.state.holder == three.instance.me, "the third takes over", within=30)
    await far.insert_row(3)
    await far.wait_row_count(3, three)
    await two.start()
    await far.wait_row_count(3, two)
    await far.insert_row(4)
    await far.wait_row_count(4, two)
    assert three.instance.report.site["replays"]
    for site in (two, three):
        site.configure_replica(enabled=False, forced=True)
    await three.wait_primary()
    await three.member.sql("INSERT INTO t VALUES (5)")
    await far.wait_row_count(5, two)
