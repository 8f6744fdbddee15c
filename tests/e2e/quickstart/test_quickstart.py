"""The quickstart's own commands take each overlay through its day."""

import subprocess

import pytest

from dev.clients.kubectl import has_condition
from dev.clients.product import Cluster
from dev.clusters.ownership import delete_namespace
from dev.host import PROJECT
from tests.e2e.codepal.sample import (
    STEPS,
    application_api,
    matching_alerts,
    new_bucket,
    sql,
    user_environment,
    wait_until_sound,
)

pytestmark = pytest.mark.timeout(1000)


@pytest.fixture
def namespace(overlay, kubectl, operator):
    """The namespace that the page creates."""
    name = f"codepal-{overlay}"
    assert kubectl.get("namespace", name) is None, f"{name} exists, and may be a user's"
    yield name
    if kubectl.get("namespace", name) is not None:
        delete_namespace(kubectl, name)


@pytest.mark.parametrize("overlay", STEPS)
def test_the_day_of_the_page(overlay, kube_cluster, kubectl, operator, codepal_image, namespace, artifacts, tmp_path):
    environment = user_environment(kubectl, tmp_path) | new_bucket(kube_cluster.s3())
    environment["CODEPAL_IMAGE"] = codepal_image
    # Unlike Python's timeout, this one also ends the port-forward.
    subprocess.run(["timeout", "900", PROJECT / ".ci/quickstart", STEPS[overlay]], env=environment, check=True)

    cluster = Cluster(kubectl, namespace, "codepal")
    assert sql(cluster, "SELECT count(*) FROM _prisma_migrations") == ["4"]
    assert [has_condition(restore, "Complete") for restore in kubectl.list("restore", namespace)] == [True]
    (ann,) = sql(cluster, 'SELECT "sessionToken" FROM "Session"')
    assert application_api(cluster).projects(ann) == ["After the restore", "After the release", "First"]
    if overlay == "production":
        assert cluster.primary != "codepal-2"  # the switchover's target, whose Pod the page deletes
    wait_until_sound(cluster)
    assert matching_alerts(cluster, operator, artifacts) == set()
