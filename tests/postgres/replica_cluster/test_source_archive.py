"""Another site that follows its source's WAL archive: from a backup there, over failovers, to its promotion.

Everything is real but the API server: agents' loops, PostgreSQL, archivers, an S3 server.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from dev.host import PROJECT
from dev.s3 import S3Server
from matriarch.agent.config import ArchiveSettings, ReplicaConfig
from matriarch.agent.replica_cluster import source_archive
from matriarch.agent.volume import archiving
from matriarch.backup.postgresql.basebackup import backup
from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest
from matriarch.repository import ownership
from matriarch.repository.spec import ClusterIdentity, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, s3_spec
from tests.postgres.backup.conftest import s3server, short_folder, tools
from tests.postgres.pgbox import Box, Member, eventually
from tests.postgres.pgsites import Site, two_sites
from tests.postgres.replica_cluster.test_replica_cluster import mount

__all__ = ["s3server", "short_folder", "tools"]

pytestmark = [pytest.mark.timeout(400), pytest.mark.usefixtures("tools")]


@dataclass
class Far:
    """`home` archives, and `away` follows that archive once it is started. It archives too."""

    home: Site
    away: Site
    bucket: StoreSpec
    system: str
    keys: Path
    """A folder for each."""

    @property
    def store(self) -> Store:
        """The source's own folder."""
        return open_store(self.bucket.below(f"home/n/c-{self.system}"))

    def stored(self) -> set[str]:
        return _wal(self.store)

    def stored_away(self) -> set[str]:
        return _wal(open_store(self.bucket.below(f"away/n/c-{self.system}")))

    def mount(self, site: Site) -> None:
        """What opens the source's archive."""
        site.member.paths = replace(
            site.member.paths, source_key=self.keys / "away", source_store=self.keys.parent / "credentials"
        )

    async def back_up(self) -> None:
        member = self.home.member
        await asyncio.to_thread(lambda: asyncio.run(self._back_up(member)))

    async def _back_up(self, member: Member) -> None:
        identity = ClusterIdentity(namespace="n", name="c", uid="")
        ownership.claim(self.store, identity, self.system, "2026-01-01T00:00:00Z")
        url = f"postgresql://postgres@/app?host={member.paths.socket_dir}&port={member.box.port}"
        await backup.backup(
            PhysicalBackupRequest(
                store=self.store, server=Server.from_url(url), pgdata=member.paths.pgdata, key=KEY, cluster=identity
            )
        )

    async def writes(self, row: int, *, finished: bool = True) -> None:
        """`finished`: so that its segment can be archived."""
        await self.home.member.sql(f"INSERT INTO t VALUES ({row})")
        if finished:
            await self.home.member.sql("SELECT pg_switch_wal()")

    async def brings(self, rows: int, *to: Site) -> None:
        """As late as an archive is, on a busy machine."""
        for site in to or (self.away,):
            await site.counts(rows, within=100)

    async def replays(self) -> None:
        await eventually(lambda: self.away.instance.report.site.get("replays"), "it replays the archive", within=90)


def _wal(store: Store) -> set[str]:
    return {e.key.rpartition("/")[2].split(".zst")[0] for e in store.list("wal")}


@asynccontextmanager
async def far_sites(box: Box, monkeypatch: pytest.MonkeyPatch, server: S3Server, folder: Path) -> AsyncIterator[Far]:
    monkeypatch.setenv("PYTHONPATH", f"{PROJECT}/operator:{PROJECT}")
    bucket = StoreSpec(s3=s3_spec(server, "backups", folder / "credentials", prefix=folder.name))
    for site in ("home", "away"):
        (folder / "keys" / site).mkdir(parents=True)
        (folder / "keys" / site / "backup-key").write_bytes(KEY.secret)
    real = archiving.config_for

    def here(*arguments: object) -> object:
        """The Pods' mounts are folders of this test."""
        made = real(*arguments)  # type: ignore[arg-type]
        assert made.store.s3 is not None
        s3 = replace(made.store.s3, credentials=str(folder / "credentials"))
        return replace(made, key_folder=str(folder / "keys" / "home"), store=StoreSpec(s3=s3))

    monkeypatch.setattr(archiving, "config_for", here)
    assert source_archive.config_for is real, "which has folders of its own"
    async with two_sites(box, monkeypatch) as (home, away):
        s3 = bucket.s3
        assert s3 is not None
        wish = ArchiveSettings(
            bucket=s3.bucket, prefix=f"{s3.prefix}/home", region="us-east-1", endpoint=s3.endpoint, path_style=True,
            keys=("backup-key",), max_rate=None,
        )  # fmt: skip
        home.archive = wish
        away.archive = replace(wish, prefix=f"{s3.prefix}/away")
        system = home.api.state.system_identifier
        followed = replace(wish, prefix=f"{wish.prefix}/n/c-{system}")
        away.replica = replace(away.replica, archive=followed)
        found = Far(home, away, bucket, system, folder / "keys")
        found.mount(away)
        await home.start()
        await home.leads()
        yield found


@pytest.fixture
async def far(box: Box, monkeypatch: pytest.MonkeyPatch, s3server: S3Server, tmp_path: Path) -> AsyncIterator[Far]:
    async with far_sites(box, monkeypatch, s3server, tmp_path) as found:
        yield found


def alone(site: Site) -> None:
    """No way to the source's server."""
    site.replica = ReplicaConfig(enabled=True, host="", archive=site.replica.archive)


async def test_from_the_archive_alone_to_a_forced_promotion(far: Far) -> None:
    home, away = far.home, far.away
    await far.writes(1)
    await far.back_up()
    await far.writes(2)
    alone(away)
    await away.start()
    await far.brings(2)
    await far.replays()
    assert away.instance.report.site["last_commit"]
    assert away.api.state.system_identifier == far.system
    await far.writes(3)
    await far.brings(3)

    # The source goes on with a timeline that is not the next one, from the middle of a segment.
    await far.writes(0, finished=False)
    home.wish(enabled=True)
    await home.demoted()
    home.wish(enabled=False, forced=True)
    await home.leads()
    timeline = home.api.state.timeline
    assert timeline > 2
    await far.writes(4)
    await far.brings(5)
    await eventually(lambda: away.api.state.timeline == timeline, "the line is recorded", within=30)

    # And is gone, with everything that it finished in the archive.
    await far.writes(5)
    newest = await home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn() - 16777216)")
    await eventually(lambda: newest in far.stored(), "the last segment is stored", within=60)
    await home.crash()
    before = far.stored()
    away.wish(enabled=False, forced=True)
    await away.leads()
    assert await away.count() == 6
    await away.member.sql("INSERT INTO t VALUES (6)")
    await away.member.sql("SELECT pg_switch_wal()")
    own = f"{away.api.state.timeline:08X}"
    await eventually(lambda: any(n[:8] == own and len(n) == 24 for n in far.stored_away()), "its archive", within=60)
    assert far.stored() == before, "nothing is written to the source's folder"


async def test_a_token_is_fulfilled_through_the_archive(far: Far) -> None:
    """The record of the clean stop is in a segment that will never be full."""
    home, away = far.home, far.away
    await far.writes(1)
    await far.back_up()
    alone(away)
    await away.start()
    await far.replays()
    await far.writes(2, finished=False)
    home.wish(enabled=True)
    token = await home.demoted()
    away.wish(enabled=False, token=token)
    await away.leads()
    await away.member.sql("INSERT INTO t VALUES (3)")
    assert await away.count() == 3
    await home.follows()  # by streaming, without a rewind
    await home.counts(3)


async def test_the_archive_bridges_a_broken_line(far: Far) -> None:
    """Longer than the source keeps its WAL for anybody."""
    home, away = far.home, far.away
    await away.start()
    await away.follows()
    host = away.replica.host
    away.wish(host="127.0.0.99")
    await far.writes(1)
    await far.replays()
    await eventually(lambda: "127.0.0.99" in away.instance.report.site["problem"], "it says whom it does not reach")
    for row in (2, 3, 4):
        await far.writes(row)
    await far.brings(4)
    await away.crash()
    for row in (5, 6):
        await far.writes(row)
    now = str(await home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn())"))
    finished = {f.name for f in (home.member.paths.pgdata / "pg_wal").iterdir() if len(f.name) == 24 and f.name < now}
    await eventually(lambda: finished <= far.stored(), "they are stored", within=60)
    await home.member.sql("CHECKPOINT")
    remove_wal(home.member, now)
    away.replica = replace(away.replica, host=host)
    await away.start()
    await far.brings(6)
    await away.follows()
    await far.writes(7, finished=False)
    await far.brings(7)


def remove_wal(member: Member, before: str) -> None:
    """As PostgreSQL does, which keeps more than a test writes."""
    for file in (member.paths.pgdata / "pg_wal").iterdir():
        if len(file.name) == 24 and file.name < before:
            file.unlink()


async def test_what_is_wrong_with_the_archive_is_said(far: Far) -> None:
    away = far.away
    await far.writes(1)
    await far.back_up()
    alone(away)
    good = away.replica.archive
    assert good is not None
    away.replica = replace(away.replica, archive=replace(good, prefix=f"{good.prefix}0"))
    await away.start()
    await eventually(lambda: "is not a cluster's folder" in away.instance.report.reason, "another folder", within=60)
    away.wish(archive=good)
    await far.replays()

    # The source gets another key, and its copy here is renewed later.
    other = bytes(reversed(KEY.secret))
    (far.keys / "home" / "backup-key").write_bytes(other)
    await far.writes(2)
    await eventually(lambda: "key" in away.instance.report.site.get("problem", ""), "the key is missing", within=60)
    (far.keys / "away" / "backup-key").write_bytes(other)
    await far.brings(2)
    await far.replays()


@pytest.mark.parametrize("appears", ["pgdata.new", "pgdata"])
async def test_the_first_copy_is_broken_off(far: Far, appears: str) -> None:
    """In its middle, and whole before the Lease says so."""
    away = far.away
    await far.writes(1)
    await far.back_up()
    await far.writes(2)
    alone(away)
    await away.start()
    folder = away.member.paths.volume / appears
    await eventually((folder / "base").exists, "it is copied", within=60)
    await away.crash()
    assert away.api.state.epoch == 0
    await away.start()
    await far.brings(2)
    await far.replays()


async def test_a_gap_is_named_and_a_new_copy_leads_over_it(far: Far) -> None:
    away = far.away
    await far.writes(1)
    await far.back_up()
    alone(away)
    await away.start()
    await far.brings(1)
    await away.crash()
    lost = str(await far.home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn())"))
    for row in (2, 3):
        await far.writes(row)
    await eventually(lambda: len([n for n in far.stored() if n >= lost]) >= 2, "they are stored", within=60)
    (far.home.member.paths.pgdata / "pg_wal" / lost).unlink(missing_ok=True)  # or the source would upload it again
    for entry in far.store.list("wal"):
        if lost in entry.key:
            far.store.delete(entry.key)
    await away.start()
    await eventually(
        lambda: f"missing {lost}" in away.instance.report.site.get("problem", ""), "it is named", within=120
    )
    assert not away.instance.report.site["replays"]
    assert await away.count() == 1

    await far.back_up()
    await away.crash()
    shutil.rmtree(away.member.paths.pgdata)  # a new volume, as the message says
    for file in away.files.folder.iterdir():
        file.unlink()
    await away.start()
    await far.brings(3)
    await far.replays()


async def test_another_instance_takes_the_place(far: Far, box: Box) -> None:
    """One cascades from the designated primary, which is lost, and goes on by the archive itself."""
    two = far.away
    await far.writes(1)
    await far.back_up()
    alone(two)
    three = Site(box.member(3), two.api, two.replica, two.cluster)
    three.archive = two.archive
    mount(three.member, box.ca)
    far.mount(three)
    await two.start()
    await far.replays()
    await three.start()
    await far.writes(2)
    await far.brings(2, three)
    await two.crash()
    await eventually(lambda: three.api.state.holder == three.instance.me, "it takes the place", within=30)
    await far.writes(3)
    await far.brings(3, three)
    await two.start()
    await far.brings(3, two)
    await far.writes(4)
    await far.brings(4, two)
    assert three.instance.report.site["replays"]
    for each in (two, three):
        each.wish(enabled=False, forced=True)
    await three.leads()
    await three.member.sql("INSERT INTO t VALUES (5)")
    await far.brings(5, two)
