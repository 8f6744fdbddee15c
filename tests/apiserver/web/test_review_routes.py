"""The maintenance reports and the security audit, for callers with the sample Roles on a real API server."""

import pytest
from aiohttp import web

from tests.apiserver.web.reviews import DATABASE_NOTE, create_instance, create_reports
from tests.apiserver.web.routes import api, bind_role

__all__ = ["api"]

MAINTENANCE = "/api/database/maintenance"
AUDIT = "/api/database/audit"
STORED_FINDINGS = {"superuser", "log-not-read"}  # there is no kubelet to serve the logs


async def get(api, caller, path):
    status, body = await api.call(caller, path)
    assert status == 200, body
    return body


async def make_reviewer(api):
    await bind_role(api.world, {"name": "reader", "namespace": api.world.namespace}, "Role", "database-reviewer")
    return "reader"


def finding_ids(part):
    return {finding["id"] for finding in part["findings"]}


async def test_each_task_has_its_latest_result_and_dry_runs_do_not_count(api):
    reviewer = await make_reviewer(api)
    assert await get(api, reviewer, MAINTENANCE) == {"reports": [], "notChecked": []}
    await create_reports(api.world)
    body = await get(api, reviewer, MAINTENANCE)
    assert [([task["name"] for task in r["tasks"]], r["gains"], r["result"]) for r in body["reports"]] == [
        (["analyze"], {"tablesAnalyzed": 2}, "Clean"),
        (["security-audit"], {}, "NeedsAttention"),
    ]
    assert body["notChecked"] == []


async def test_objects_are_audited_now_and_the_database_has_its_stored_findings(api):
    world = api.world
    reviewer = await make_reviewer(api)
    _, database = (await get(api, reviewer, AUDIT))["parts"]
    assert (database["checkedAt"], len(database["notChecked"])) == (None, 1)

    await create_instance(world)
    await create_reports(world)
    stored = (await get(api, reviewer, MAINTENANCE))["reports"][1]
    assert {"missing-network-policy", "superuser"} <= finding_ids(stored["tasks"][0])
    objects, _ = (await get(api, reviewer, AUDIT))["parts"]
    assert finding_ids(objects) == {"missing-network-policy"}

    await world.create("NetworkPolicy", "closed", {"podSelector": {}, "policyTypes": ["Ingress"]})
    await world.kube.patch("Pod", world.namespace, "orders-1", {"status": {"podIP": "127.0.0.1"}}, subresource="status")
    api.monitor.override = web.Response(text='matriarch_connection_failures_total{reason="authentication"} 120\n')
    objects, database = (await get(api, reviewer, AUDIT))["parts"]
    assert [(f["id"], f["evidence"]) for f in objects["findings"]] == [("failed-logins", {"failedLogins": 120})]
    assert (finding_ids(database), database["checkedAt"]) == (STORED_FINDINGS, stored["finishedAt"])
    assert DATABASE_NOTE in database["notChecked"]
    assert not any("failed logins" in note for note in database["notChecked"]), "a stale note about objects"


async def test_what_the_caller_may_not_read_is_named_and_not_shown(api):
    world = api.world
    await create_instance(world)
    quarterly, daily = await create_reports(world)

    body = await get(api, "viewer", MAINTENANCE)
    assert [(r["result"], r["tasks"]) for r in body["reports"]] == [("Clean", []), ("NeedsAttention", [])]
    assert [name in note for name, note in zip((daily, quarterly), body["notChecked"], strict=True)] == [True, True]
    objects, database = (await get(api, "viewer", AUDIT))["parts"]
    assert (objects["findings"], database["findings"], database["checkedAt"]) == ([], [], None)
    for resource in ("pods", "secrets", "networkpolicies", "persistentvolumeclaims", "validatingadmissionpolicy"):
        assert any(resource in note for note in objects["notChecked"]), resource
    assert quarterly in database["notChecked"][0]
    assert api.monitor.requests == []

    # The sample Role of an earlier release lacks the MaintenanceSchedules.
    rules = [{"apiGroups": ["matriarch.dev"], "resources": ["databaseclusters"], "verbs": ["get", "list"]}]
    await world.create("Role", "clusters", rules=rules)
    await bind_role(world, {"name": "nobody", "namespace": world.namespace}, "Role", "clusters")
    body = await get(api, "nobody", MAINTENANCE)
    assert (body["reports"], "maintenanceschedules" in body["notChecked"][0]) == ([], True)
    assert "maintenanceschedules" in (await get(api, "nobody", AUDIT))["parts"][1]["notChecked"][0]


@pytest.mark.parametrize(("old", "new"), [("{", "["), ('"critical"', '"grave"'), ('"done"', "7"), ("9}", '"x"}')])
async def test_an_edited_report_is_named_and_hides_no_other(api, old, new):
    world = api.world
    reviewer = await make_reviewer(api)
    quarterly, _ = await create_reports(world)
    text = (await world.kube.get("ConfigMap", world.namespace, quarterly))["data"]["report.json"]
    await world.kube.patch("ConfigMap", world.namespace, quarterly, {"data": {"report.json": text.replace(old, new)}})
    body = await get(api, reviewer, MAINTENANCE)
    assert [len(report["tasks"]) for report in body["reports"]] == [1, 0]
    assert quarterly in body["notChecked"][0]
    assert (await get(api, reviewer, AUDIT))["parts"][1]["checkedAt"] is None


async def test_a_cluster_shows_the_reviews_of_its_members(api):
    world = api.world
    reviewer = await make_reviewer(api)
    await create_instance(world)
    await create_reports(world)
    await world.create_cluster("shop")
    members = [
        {"name": name, "cluster": name, "role": "writer", "state": "Active", "ready": True}
        for name in ("orders", "gone")
    ]
    status = {"topology": {"mode": "multi-primary", "members": members}}
    await world.kube.patch("DatabaseCluster", world.namespace, "shop", {"status": status}, subresource="status")

    reports = (await get(api, reviewer, f"{MAINTENANCE}?cluster=shop"))["reports"]
    assert [report["subject"] for report in reports] == ["orders", "orders"]
    parts = (await get(api, reviewer, f"{AUDIT}?cluster=shop"))["parts"]
    assert [(part["subject"], finding_ids(part)) for part in parts] == [
        ("shop", {"missing-network-policy", "audit-incomplete"}),
        ("orders", STORED_FINDINGS),
        ("gone", set()),
    ]
