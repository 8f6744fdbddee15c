"""Import real applications while they write, and read the result through their own ORMs."""

import asyncio

from dev.applications.prisma_shop import PrismaShop
from dev.applications.wagtail import FOR_POSTGRESQL_13, Wagtail
from tests.postgres.online_import.servers import LEDGER, Load


async def test_wagtail_from_a_hosted_postgresql_13(server, new_pair, tmp_path):
    pair = new_pair(server(13), server(18))
    site = Wagtail(pair.source.url(), tmp_path, FOR_POSTGRESQL_13).create(articles=4)
    importer = pair.importer()
    report = await importer.check()
    assert not report.obstacles
    assert not report.rollback_available
    edit = "UPDATE wagtailcore_page SET latest_revision_created_at = now() WHERE depth = 1"
    async with Load(pair, edit).running() as load:
        visit, _ = await asyncio.gather(asyncio.to_thread(site.use), importer.start())
        assert (await importer.verify()).differences == ()
        assert load.errors == []
        load.statement = ""
        print("pause:", (await importer.cutover()).pause_seconds)
        await importer.finish()
    await load.assert_complete(pair.target)
    moved = site.at(pair.target.url("admin"))
    assert moved.dumpdata() == site.dumpdata()
    assert moved.use().published_id > visit.published_id


async def test_prisma_from_17_to_18_and_back(pair):
    await pair.source.execute("DROP TABLE ledger")  # Prisma migrates only an empty database.
    shop = PrismaShop(pair.source.url()).create()
    importer = pair.importer()
    upgraded = shop.at(pair.target.url("admin"))
    await pair.source.execute(LEDGER)
    async with Load(pair).running() as load:
        first, _ = await asyncio.gather(asyncio.to_thread(shop.use), importer.start())
        await importer.cutover()
        second = await asyncio.to_thread(upgraded.use)
        await importer.rollback()
        await importer.finish()
    await load.assert_complete(pair.source)
    assert shop.dumpdata() == upgraded.dumpdata()
    assert first.order_id < second.order_id < shop.use().order_id
