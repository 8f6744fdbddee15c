"""A DatabaseRole for the owner, and a restored copy, of a cluster with `spec.passwords`."""

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.restore import CheckedBackup, Restore
from matriarch.api.role import DatabaseRole
from matriarch.controller.restore.new_cluster import new_cluster_manifest
from matriarch.controller.role.credentials import secret_name
from matriarch.controller.role.spec import read_cluster, spec_problem
from tests.specs.api_manifests import manifest

CLUSTER = manifest("DatabaseCluster", {"passwords": {"owner": {"secretKeyRef": {"name": "orders-app"}}}})
CLUSTER["metadata"] = {"name": "orders", "namespace": "shop", "uid": "1"}


@pytest.mark.parametrize(
    ("password", "refused"), [({}, False), ({"rotateEveryDays": 30}, True), ({"secretKeyRef": {"name": "x"}}, True)]
)
def test_owner_has_one_source_of_its_password(password, refused):
    role = DatabaseRole.model_validate(manifest("DatabaseRole", {"name": "app", "password": password}))
    assert (spec_problem(role, read_cluster(CLUSTER)) is not None) == refused
    assert secret_name(role, read_cluster(CLUSTER)) == "orders-app-connection"


def test_restored_copy_does_not_share_the_passwords():
    restore = Restore.model_validate(manifest("Restore"))
    copy = new_cluster_manifest(restore, DatabaseCluster.model_validate(CLUSTER), CheckedBackup.model_construct())
    assert "passwords" not in copy["spec"]
