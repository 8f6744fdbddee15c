"""The stable names of pooled clients follow the primary site."""

import pytest

from matriarch.cli.recover.context import Context
from matriarch.cli.recover.sites import route_clients
from matriarch.decide.objects import annotations_of
from matriarch.decide.recover.steps import Action, RecoveryStep
from matriarch.decide.site.external_dns import HOSTNAME_KEYS

HOSTNAME = HOSTNAME_KEYS[0]


@pytest.mark.parametrize(
    ("poolers", "target", "dns_name"),
    [
        ({"first": "LoadBalancer", "second": "LoadBalancer"}, "second-pooler-rw", "pooler.db.example.com"),
        ({"second": "ClusterIP"}, "second-pooler-rw", None),
        ({"first": "LoadBalancer"}, "second-rw", None),
        ({}, None, None),
    ],
)
async def test_pooled_clients_get_the_pooler_or_else_the_primary(world, poolers, target, dns_name):
    for site in ("first", "second"):
        await world.create_cluster(site, stores=[])
    for site, kind in poolers.items():
        published = {"annotations": {HOSTNAME: "pooler.db.example.com"} if site == "first" else {}}
        spec = {"type": kind, "ports": [{"port": 5432}]}
        await world.create("Service", f"{site}-pooler-rw", spec, metadata=published)
    peer = {"context": None, "namespace": world.namespace, "name": "first"}
    step = RecoveryStep(Action.ROUTE_CLIENTS, "second", {"service": "db", "dnsName": "db.example.com", "peer": peer})

    await route_clients(Context(kube=world.kube, namespace=world.namespace, cluster="second", timeout=10), step)

    services = {found["metadata"]["name"]: found for found in await world.kube.list("Service", world.namespace)}
    alias = services["db-pooler"]["spec"]["externalName"].partition(".")[0] if "db-pooler" in services else None
    assert alias == target
    assert annotations_of(services.get("second-pooler-rw")).get(HOSTNAME) == dns_name
    assert HOSTNAME not in annotations_of(services.get("first-pooler-rw"))
