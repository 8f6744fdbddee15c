"""The visit that the end-to-end tests make, against a real API server and a mock monitor."""

from __future__ import annotations

import pytest
import yaml

from dev.host import PROJECT
from matriarch.kube.kinds import GROUP, KINDS
from tests.apiserver.web.routes import INSIGHTS, QUERY, Api, api, bind_role, instance_statuses
from tests.dashboard.tab import visit_every_page

__all__ = ["api"]


async def visit(api: Api, label: str) -> dict[str, str]:
    link = f"http://127.0.0.1:{api.client.port}/#/clusters/{api.world.namespace}/orders/overview"
    return await visit_every_page(link, api.tokens["reader"], label, timeout=2)


async def test_every_page_opens_beside_all_samples_and_their_events(api: Api) -> None:
    world = api.world
    await bind_role(world, {"name": "reader", "namespace": world.namespace}, "ClusterRole", "cluster-admin")
    files = sorted((PROJECT / "manifests/samples").glob("*.yaml"))
    samples = [document for file in files for document in yaml.safe_load_all(file.read_text()) if document]
    specs = [(document["kind"], document["spec"]) for document in samples if document["apiVersion"].startswith(GROUP)]
    specs.append(("Backup", {"cluster": "orders", "target": "primary"}))  # as a Migration creates it
    for number, (kind, spec) in enumerate(specs):
        metadata = {"name": f"sample-{number}", "namespace": world.namespace}
        if kind == "DatabaseCluster":
            spec.pop("primary", None)
            spec.pop("replication", None)  # both name instances
        elif "cluster" in spec and "cluster" not in spec.get("source", {}):
            spec["cluster"] = "orders"
        await world.create(kind, metadata["name"], spec)
        await world.kube.create({"kind": "Event", "metadata": metadata, "involvedObject": {"kind": kind, **metadata}})

    pages = await visit(api, "samples")

    kinds = [name for name, kind in KINDS.items() if kind.group == GROUP]
    assert [kind for kind in kinds if f"{kind}/sample-" not in pages["events"]] == ["DatabaseCluster"]


async def test_an_application_is_led_to_the_home_writer(api: Api) -> None:
    hosts = {"home": "orders-home.shop.svc", "write": "orders-rw.shop.svc"}
    await api.set_status(endpoints={**hosts, "secret": "orders-app"})
    page = (await visit(api, "home"))["connect"]
    assert "key: home-uri" in page
    assert page.index(hosts["home"]) < page.index(hosts["write"])


async def test_without_a_primary_every_page_is_read_from_a_replica(api: Api) -> None:
    # orders-3 is asked first, but has lost its Pod. Only orders-1 has a certificate for query text.
    survivor = {**instance_statuses()[0], "role": "replica", "ready": False}
    instances = [{"name": "orders-3", "state": "running", "lsn": "0/1"}, {"name": "orders-2", "state": "unreachable"}]
    since = "2026-03-01T02:00:09Z"
    until = "2026-03-03T05:00:09Z"
    await api.set_status(
        primary=None,
        instanceStatuses=[survivor, *instances],
        conditions=[{"type": "Available", "status": "False", "reason": "QuorumLost", "lastTransitionTime": until}],
        recoveryWindow={"store": "offsite", "place": "s3://backups", "since": since, "until": until},
        endpoints={"write": "orders-rw.shop.svc", "read": "orders-ro.shop.svc", "secret": "orders-app"},
    )

    pages = await visit(api, "outage")

    assert QUERY in pages["queries"]
    assert "salary" in pages["tables"]
    assert "no primary" in pages["tables"]
    assert "2 d 3 h" in pages["backups"]
    assert "--replica" in pages["connect"]
    assert (await api.call("viewer", INSIGHTS))[1]["hasQueryText"] is False

    await api.set_status(instanceStatuses=instances)
    assert await api.refusal("viewer", INSIGHTS) == (502, "NoPrimary")
    with pytest.raises(AssertionError, match="overview"):
        await visit(api, "no-instance")
