"""A migration empties the database. The next backup is reported, although it has the rows of the history."""

import pytest

from dev.clients.kubectl import condition
from dev.clients.product import one_shot, resource
from dev.host import DevError
from tests.e2e.inside import wait_condition
from tests.e2e.migration_resource.shop import TIMEOUT

pytestmark = pytest.mark.beside


@pytest.mark.parametrize("spec", [{"instances": 1}, {"engine": "sqlite"}], ids=["postgresql", "sqlite"])
def test_emptied_database_is_reported_and_not_restored_as_the_newest(make_shop, spec):
    shop = make_shop(**spec)

    def run(kind, name, spec):
        return one_shot(shop.kubectl, resource(kind, name, spec), shop.namespace, timeout=TIMEOUT)["status"]

    files = {"001_init": "CREATE TABLE item (id integer); INSERT INTO item VALUES (1), (2), (3), (4), (5);"}
    shop.deploy("UpToDate", files, backup={"enabled": False})
    full = run("Backup", "full", {"cluster": "shop"})
    files["002_empty"] = "DELETE FROM item;"
    shop.deploy("UpToDate", files, backup={"enabled": False}, allowDestructive=["002_empty"])
    empty = run("Backup", "empty", {"cluster": "shop"})
    assert empty["rows"] == empty["bookkeepingRows"] > 0
    wait_condition(shop.cluster, "BackupHealthy", "DatabaseEmptied", timeout=TIMEOUT)

    store = {"s3": empty["store"]["s3"], "cluster": empty["folder"], "keySecret": empty["keySecret"]}
    with pytest.raises(DevError):
        run("Restore", "back", {"source": {"store": store}, "target": {"cluster": "copy"}})
    failed = condition(shop.kubectl.require("restore", "back", shop.namespace), "Failed")
    assert failed["reason"] == "BackupAmbiguous"
    assert all(backup["id"] in failed["message"] for backup in (full, empty))
