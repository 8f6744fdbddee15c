"""DatabaseRoles on a real cluster: rotation under load, directly and through the pooler, a failover and restores."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import pytest

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from matriarch.api.role import ROTATE

pytestmark = pytest.mark.timeout(600, func_only=True)


def client(cluster, secret, key="uri"):
    uri = cluster.kubectl.secret(secret, cluster.namespace)[key]
    return Database(uri, cluster.kubectl.resolve(uri))


def can_query(database, query="SELECT 1"):
    try:
        return database.value(query, timeout=10) is not None
    except (OSError, asyncpg.PostgresError):
        return False


def rotate_password(cluster, role, secret, request):
    before = cluster.kubectl.secret(secret, cluster.namespace)["username"]
    cluster.kubectl.patch("databaserole", role, cluster.namespace, {"metadata": {"annotations": {ROTATE: request}}})
    wait("the rotation", lambda: cluster.kubectl.secret(secret, cluster.namespace)["username"] != before, timeout=60)


def rotate_under_load(cluster):
    """Rotate three times. Like a rolling restart, clients use the old and the new credentials side by side."""
    keys = ("uri", "pooler-uri")
    targets = [client(cluster, "shop-app", key) for key in keys] * 2
    outcomes = [Counter() for _ in targets]
    stop = threading.Event()

    def log_in_and_write(slot):
        while not stop.wait(0.02):
            database = targets[slot]
            outcomes[slot][database.value("INSERT INTO visits DEFAULT VALUES RETURNING current_user")] += 1

    def let_all_log_in():
        goals = [(seen, seen.total() + 5) for seen in outcomes]
        wait(
            "logins",
            lambda: any(run.done() for run in runs) or all(seen.total() >= goal for seen, goal in goals),
            timeout=90,
        )

    with ThreadPoolExecutor(len(targets)) as pool:
        runs = [pool.submit(log_in_and_write, slot) for slot in range(len(targets))]
        try:
            for request in "123":
                let_all_log_in()
                rotate_password(cluster, "owner", "shop-app", request)
                targets[:2] = [client(cluster, "shop-app", key) for key in keys]
                let_all_log_in()
                targets[2:] = targets[:2]
            let_all_log_in()
        finally:
            stop.set()
    for run in runs:
        run.result()  # raises the error of any failed login
    return sum(outcomes, Counter())


def test_rotation_fails_no_login_and_roles_survive_a_failover(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(instances=2, pooler={"instances": 1})
    reader = {"cluster": "shop", "name": "analytics_user", "preset": "read-only", "deletionPolicy": "Delete"}
    kubectl.apply(
        resource("DatabaseRole", "owner", {"cluster": "shop", "name": "app", "password": {"rotateEveryDays": 30}}),
        resource("DatabaseRole", "analytics", reader),
        namespace=namespace,
    )
    cluster.wait_ready()
    wait(
        "the roles", lambda: all(has_condition(r, "Ready") for r in kubectl.list("databaserole", namespace)), timeout=60
    )
    wait("the pooler", lambda: can_query(client(cluster, "analytics-credentials", "pooler-uri")), timeout=90)
    original = cluster.database()
    original.execute("CREATE TABLE visits (id serial)")

    written = rotate_under_load(cluster)
    assert set(written) == {"app"}
    assert cluster.credentials()["username"] == "app_login_a"
    with pytest.raises(asyncpg.InvalidPasswordError):
        original.value("SELECT 1")

    former = cluster.primary
    kubectl.delete("pod", former, namespace, "--wait=false")
    wait("a new primary", lambda: cluster.status().get("primary") not in (None, former), timeout=120)
    wait("the application's login", lambda: can_query(cluster.database()), timeout=60)
    cluster.database().execute("CREATE TABLE later AS SELECT count(*) AS visits FROM visits")
    rotate_password(cluster, "analytics", "analytics-credentials", "1")
    for key in ("uri", "pooler-uri"):
        assert client(cluster, "analytics-credentials", key).value("SELECT visits FROM later") == written["app"]
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        client(cluster, "analytics-credentials").execute("DELETE FROM later")

    kubectl.delete("databaserole", "analytics", namespace)
    assert cluster.database().value("SELECT count(*) FROM pg_roles WHERE rolname LIKE 'analytics%'") == 0
    assert kubectl.get("secret", "analytics-credentials", namespace) is None


def test_roles_and_passwords_survive_a_restore_of_older_data(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket("e2e-roles")
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(instances=1, backup={"stores": [s3_store("offsite", "e2e-roles", server.endpoint, "s3")]})
    cluster.wait_ready()
    original = cluster.database()
    original.execute("CREATE TABLE visits AS SELECT 1 AS id")
    former_spec = {"cluster": "shop", "name": "former", "deletionPolicy": "Delete"}
    kubectl.apply(resource("DatabaseRole", "former", former_spec), namespace=namespace)
    wait("the role's Secret", lambda: kubectl.get("secret", "former-credentials", namespace), timeout=60)
    former = client(cluster, "former-credentials")
    assert can_query(former)
    methods = ("logical", "physical")
    for method in methods:
        one_shot(kubectl, resource("Backup", method, {"cluster": "shop", "method": method}), namespace, timeout=120)
    kubectl.apply(
        resource("DatabaseRole", "owner", {"cluster": "shop", "name": "app", "password": {"overlapMinutes": 0}}),
        resource("DatabaseRole", "analytics", {"cluster": "shop", "name": "analytics_user", "preset": "read-only"}),
        namespace=namespace,
    )
    rotate_password(cluster, "owner", "shop-app", "1")
    kubectl.delete("databaserole", "former", namespace)

    in_place = {"target": {"cluster": "shop"}, "inPlace": {"confirm": "shop"}}
    for method in methods:
        wait("the application's login", lambda: can_query(cluster.database()), timeout=60)
        cluster.database().execute("DROP TABLE visits")
        restore = resource("Restore", method, {"source": {"backup": {"name": method}}, **in_place})
        one_shot(kubectl, restore, namespace, timeout=180)
        with pytest.raises(asyncpg.InvalidAuthorizationSpecificationError, match="not permitted to log in"):
            former.value("SELECT 1")
        assert "former" in str(kubectl.get("restore", method, namespace)["status"]["conditions"])
        wait("the reader", lambda: can_query(client(cluster, "analytics-credentials"), "TABLE visits"), timeout=60)
        assert cluster.database().value("SELECT current_user FROM visits") == "app"
        with pytest.raises(asyncpg.InvalidPasswordError):
            original.value("SELECT 1")
