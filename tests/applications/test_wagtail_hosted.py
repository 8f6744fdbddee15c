"""Wagtail on a server where its role is only the owner of one database."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from dev.applications.wagtail import Wagtail
from matriarch.sql.server import Server
from tests.applications.backups import Backups
from tests.postgres.backup.bed import Postgres


def test_the_owner_restores_the_site_in_place(postgresql: Backups, server: Postgres, tmp_path: Path) -> None:
    backups = replace(postgresql, admin_url=postgresql.url)
    database = str(Server.from_url(postgresql.url).database)
    server.sql("CREATE SCHEMA provider", "CREATE TABLE provider.settings AS SELECT 1", database=database)
    site = Wagtail(backups.url, tmp_path / "media").create(articles=12)
    data = site.dumpdata()
    backups.back_up()
    visit = site.use()  # publishes a page

    backups.restore_in_place()
    assert site.dumpdata() == data
    assert site.use() == visit
    assert server.sql("TABLE provider.settings", database=database) == [(1,)]
