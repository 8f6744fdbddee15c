"""Features that work alone also work together.

One cluster has a WAL archive, autoscaling, a pooler, rotated roles, a cache, a SearchIndex, a hypertable, a graph and
a second site. After each step, clients read every part at both sites, and `status` must list no problem.
"""

from datetime import UTC, datetime

import pytest

from dev.clients.product import Cluster
from dev.servers import opensearch
from tests.e2e.combined import steps
from tests.e2e.combined.manifests import Repository
from tests.e2e.combined.shop import Shop, Site
from tests.e2e.recover.sites import other_namespace

__all__ = ["other_namespace"]

pytestmark = pytest.mark.timeout(2600, func_only=True)

STEPS = (
    steps.create_sites,
    steps.rotate_passwords,
    steps.migrate,
    steps.fail_over,
    steps.switch_sites,
    steps.switch_back,
    steps.restore_in_place,
    steps.drill,
)


@pytest.fixture
def shop(kube_cluster, kubectl, namespace, other_namespace):
    s3 = kube_cluster.s3()
    with opensearch.temporary(address=s3.address) as engine:
        repository = Repository(s3, engine.endpoint, image=kube_cluster.postgres_name("17"))
        east = Site(Cluster(kubectl, namespace, "orders"), instances=2)  # Only this site has a failover.
        west = Site(Cluster(kubectl, other_namespace, "orders"), instances=1)
        yield Shop(repository, engine, primary=east, standby=west)


def test_every_part_has_the_right_data_after_each_step(shop):
    for step in STEPS:
        print(f"{datetime.now(UTC):%T} {step.__name__}", flush=True)
        step(shop)
        shop.check(step.__name__)
    steps.delete_search_index(shop)
    steps.lose_primary_site(shop)
