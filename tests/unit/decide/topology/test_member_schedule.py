"""Which members run a drill's queries."""

import pytest

from matriarch.decide.topology.schedule import member_schedule_spec


@pytest.mark.parametrize(
    ("sharded", "member", "has_queries"),
    [
        ({"unlistedTables": "coordinator"}, "co", True),
        ({"unlistedTables": "coordinator"}, "s1", False),
        ({}, "s1", True),
    ],
)
def test_queries_run_on_the_members_that_have_all_tables(sharded, member, has_queries):
    schedule = {"cluster": "shop", "drill": {"cron": "@daily", "queries": [{"name": "notes", "sql": "TABLE note"}]}}
    cluster = {"spec": {"replication": {"sharded": sharded}}}
    spec = member_schedule_spec(schedule, cluster, {"name": member, "cluster": f"shop-{member}"})
    assert spec["cluster"] == f"shop-{member}"
    assert spec["drill"] == (schedule["drill"] if has_queries else {"cron": "@daily"})
