"""django-oscar runs on Citus with only the changes that `matriarch topology plan` prints."""

import asyncio

import pytest

from dev.applications.oscar import Oscar
from tests.topology.citus.planned import apply_plan
from tests.topology.conversion.plan_command import read_plan
from tests.topology.conversion.tenants import create_control

pytestmark = pytest.mark.timeout(1200)

ORDER_TABLES = ("line", "lineprice", "ordernote", "orderstatuschange", "paymentevent", "shippingevent")
BY_ORDER = ("--table=order_order=id", *(f"--table=order_{name}=order_id" for name in ORDER_TABLES))


async def test_oscar_has_the_same_rows_as_on_one_server(servers, tmp_path):
    await servers.start("citus", "co", "s1", "s2", buckets=4, unlisted_tables="coordinator")
    await servers.settle()
    plain = Oscar(await create_control(servers), tmp_path / "plain")
    await asyncio.to_thread(plain.migrate)
    expected = await asyncio.to_thread(plain.use)
    assert len(expected["check_out"]) == 4
    assert set(expected["open_pages"].values()) == {200}
    assert "failed: " not in str(expected)
    plan = await read_plan(plain.url, "--mode=sharded", "--unenforced", *BY_ORDER)

    sharded = Oscar(servers.url("co"), tmp_path / "sharded")
    migrating = asyncio.create_task(asyncio.to_thread(sharded.migrate))
    while not migrating.done():  # The controller keeps running meanwhile.
        await asyncio.wait([migrating], timeout=(await servers.reconcile()).requeue)
    await migrating
    if sql := plan["changes"]["sql"]:
        await servers.run(sql)
    (sharded.folder / "sharding.py").write_text(plan["changes"]["django"])
    await apply_plan(servers, plan)
    await servers.settle(within=600)
    assert list((await servers.kinds()).values()).count("sharded") == len(servers.topology.tables)
    assert await asyncio.to_thread(sharded.use) == expected
    assert await servers.unequal_copies() == []
