"""Flux's real controllers run the sample repository through releases, a prune and a rebuild, under writes."""

import base64
import contextlib
import os
import shutil
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, one_shot, resource
from dev.clusters import cluster, install
from dev.containers import images
from dev.host import PROJECT, run
from dev.kubebox import nodeimages
from dev.publishing import release
from dev.servers import registry
from matriarch.sql.sessions import DRIVER_ERRORS
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.conftest import NAME
from tests.e2e.flux.git_server import serving
from tests.e2e.flux.repository import ROOT, TIMEOUT, Repository, kustomization
from tests.install.local_registry import local_registry

IMAGES = os.environ.get("MATRIARCH_FLUX_IMAGES", "").split()
MANIFESTS = os.environ.get("MATRIARCH_FLUX_MANIFESTS")

pytestmark = [
    pytest.mark.timeout(2400),
    pytest.mark.skipif(not (IMAGES and MANIFESTS), reason="set MATRIARCH_FLUX_IMAGES and MATRIARCH_FLUX_MANIFESTS"),
]

SHOP = "clusters/production/shop.yaml"
SHOP_NAMESPACE = "clusters/production/namespace.yaml"
SETTINGS = "clusters/production/settings.yaml"
SECOND_MIGRATION = "shop/schema/002_channel.sql"
DASHBOARDS = PROJECT / "manifests/monitoring/grafana"


@pytest.fixture(scope="session")
def kube_cluster():
    """A Kubernetes with one node and no operator, which Flux installs."""
    try:
        yield cluster.up(NAME, nodes=1)
    finally:
        if not os.environ.get("KEEP"):
            cluster.down(NAME)


@pytest.fixture
def flux(kube_cluster, kubectl):
    for name in IMAGES:
        image = images.archived(name)
        images.export(image)
        kube_cluster.load(image)
    kubectl.run("apply", "--server-side", "-f", MANIFESTS)
    kubectl.run("wait", "--for=condition=Established", "crd", "--all")


@pytest.fixture
def release_registry(nodes, tmp_path):
    """Push a release's chart, and yield its registry. The node gets the images directly, under the release's names."""
    with local_registry(tmp_path / "registry") as port:
        registry.connect(nodes.cluster, tmp_path / "registry", port)
        planned = release.plan(f"{nodes.cluster.machine}:{port}/matriarch")
        for name, recipe in images.RECIPES.items():
            (image,) = nodeimages.unpack(images.build(recipe).archive)
            for node in nodes.cluster.nodes:
                nodeimages.load_into(node.containerd, [replace(image, name=planned.reference(name))])
        (tmp_path / "images.txt").touch()
        chart = release.package_chart(install.helm_command(), planned, tmp_path)
        run(install.helm_command(), "push", chart, f"oci://localhost:{port}/matriarch/charts", "--plain-http")
        yield planned.registry


@pytest.fixture
def repository(nodes, kubectl, flux, release_registry, tmp_path):
    """The sample, with the settings and the Secrets that its user adds."""
    repository = Repository(kubectl, shutil.copytree(PROJECT / "manifests/flux", tmp_path / "repository"))
    server = nodes.s3()
    bucket = f"flux-{uuid.uuid4().hex[:8]}"
    server.make_bucket(bucket)
    repository.replace(SETTINGS, "registry.example.com/matriarch", release_registry)
    repository.replace(SETTINGS, "https://s3.example.com", server.endpoint)
    repository.replace(SETTINGS, "example-backups", bucket)
    repository.replace("operator/release.yaml", "  ref:\n", "  insecure: true\n  ref:\n")
    access = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    key = {"key": base64.b64encode(os.urandom(32)).decode()}
    repository.write(
        "shop/database/secrets.yaml",
        core_object("Secret", "shop-s3", stringData=access),
        core_object("Secret", "shop-encryption", stringData=key),
    )
    with serving(repository.folder, nodes.cluster.machine) as url:
        repository.bootstrap(url)
        yield repository


@contextlib.contextmanager
def background_writes(shop, acknowledged):
    """Insert orders throughout the block, and add each acknowledged one to the set."""
    database = shop.database()
    started = threading.Event()
    stop = threading.Event()

    async def insert(connection):
        while not stop.wait(0.05):
            customer = uuid.uuid4().hex
            await connection.execute("INSERT INTO orders (customer) VALUES ($1)", customer, timeout=10)
            acknowledged.add(customer)
            started.set()

    def write():
        while not stop.wait(0.2):
            with contextlib.suppress(*DRIVER_ERRORS):
                database.run(insert, timeout=5)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            assert started.wait(60)
            yield
        finally:
            stop.set()
            writer.result(timeout=60)


def customers(shop):
    return {customer for (customer,) in shop.database().rows("SELECT customer FROM orders")}


def check_first_release(repository, shop):
    repository.wait_applied("shop-application")
    migrated = condition(shop.kubectl.require("migration", "shop", "shop"), "Ready")
    application = shop.kubectl.require("deployment", "shop", "shop")
    assert migrated["status"] == "True"
    assert migrated["lastTransitionTime"] <= application["metadata"]["creationTimestamp"]
    assert "${name}" in shop.database().value("SELECT prosrc FROM pg_proc WHERE proname = 'greeting'")
    wait("the application's first order", lambda: "guest" in customers(shop), timeout=60, poll=1)


def release_failing_migration(repository, shop):
    """The file is valid, and fails only because the table has rows."""
    (repository.folder / SECOND_MIGRATION).write_text("ALTER TABLE orders ADD COLUMN channel text NOT NULL;\n")
    repository.replace("shop/schema/kustomization.yaml", "001_orders.sql", "001_orders.sql\n      - 002_channel.sql")
    repository.replace("shop/application/deployment.yaml", ") VALUES ('guest')", ", channel) VALUES ('member', 'app')")
    repository.commit("Second release")
    repository.wait_unhealthy("shop-schema")
    migration = shop.kubectl.require("migration", "shop", "shop")
    assert has_condition(migration, "Stalled")
    assert "002_channel" in condition(migration, "Stalled")["message"]
    assert shop.kubectl.require("deployment", "shop", "shop")["metadata"]["generation"] == 1


def release_corrected_migration(repository, shop):
    repository.replace(SECOND_MIGRATION, "NOT NULL", "NOT NULL DEFAULT 'web'")
    repository.commit("Correct the migration")
    repository.wait_applied("shop-application")
    assert has_condition(shop.kubectl.require("migration", "shop", "shop"), "Ready")
    wait("an order of the second release", lambda: "member" in customers(shop), timeout=60, poll=1)
    assert shop.get()["metadata"]["generation"] == 1, "Flux and the operator do not undo each other's changes"


def remove_shop_from_git(repository, shop):
    repository.git("rm", SHOP, SHOP_NAMESPACE)
    repository.commit("Remove the shop")

    def is_pruned():
        return shop.get() is None and not shop.kubectl.list("pod", "shop", "matriarch.dev/instance")

    wait("the prune", is_pruned, timeout=TIMEOUT, poll=1, show=repository.describe)


def revert_last_commit(repository):
    repository.git("revert", "--no-edit", "HEAD")
    repository.wait_applied("shop-application")


def claim_uids(shop):
    return {claim["metadata"]["uid"] for claim in shop.kubectl.list("pvc", "shop", "matriarch.dev/instance")}


def check_substitution_of_shipped_files(repository):
    variables = {"substitute": {"datasource": "replaced"}}
    for name, source in (("crds", PROJECT / "crds"), ("dashboards", DASHBOARDS)):
        shutil.copytree(source, repository.folder / name)
        applied = kustomization(name, f"./{name}", prune=False, targetNamespace="default", postBuild=variables)
        repository.write(f"clusters/production/{name}.yaml", applied)
    repository.commit("Add the CRDs and the dashboards")
    repository.wait_applied("crds")
    repository.wait_applied("dashboards")
    for path in DASHBOARDS.glob("*.json"):
        found = repository.kubectl.require("configmap", f"{path.stem}-dashboard", "default")
        assert found["data"] == {path.name: path.read_text()}


def check_new_backup_restores(shop):
    shop.database().execute("INSERT INTO orders (customer) VALUES ('after the rebuild')")
    expected = customers(shop)
    one_shot(shop.kubectl, resource("Backup", "rebuilt", {"cluster": "shop"}), "shop", timeout=TIMEOUT)
    spec = {"source": {"backup": {"name": "rebuilt"}}, "target": {"cluster": "copy", "overrides": {"instances": 1}}}
    one_shot(shop.kubectl, resource("Restore", "copy", spec), "shop", timeout=TIMEOUT)
    assert customers(Cluster(shop.kubectl, "shop", "copy")) == expected


def test_sample_repository_loses_no_acknowledged_write(repository, kubectl):
    shop = Cluster(kubectl, "shop", "shop")
    acknowledged = set()
    check_first_release(repository, shop)
    first_volumes = claim_uids(shop)

    with background_writes(shop, acknowledged):
        release_failing_migration(repository, shop)
        release_corrected_migration(repository, shop)
        remove_shop_from_git(repository, shop)
    revert_last_commit(repository)
    assert claim_uids(shop) == first_volumes
    assert acknowledged - customers(shop) == set()

    # Without its annotation the namespace is pruned too, and only Git and the store remain.
    repository.replace(SHOP_NAMESPACE, "prune: disabled", "prune: enabled")
    repository.replace("shop/database/cluster.yaml", "fromStore: IfPresent", "fromStore: Required")
    repository.commit("Allow pruning the namespace")
    repository.wait_applied(ROOT)
    repository.wait_applied("shop-application")
    with background_writes(shop, acknowledged):
        remove_shop_from_git(repository, shop)
    wait("the namespace's deletion", lambda: kubectl.get("namespace", "shop") is None, timeout=TIMEOUT, poll=1)
    revert_last_commit(repository)
    assert acknowledged - customers(shop) == set()
    assert shop.status()["bootstrap"]["method"] == "physical"
    assert not condition(shop.get(), "WritesNotRestored")

    check_substitution_of_shipped_files(repository)
    check_new_backup_restores(shop)
