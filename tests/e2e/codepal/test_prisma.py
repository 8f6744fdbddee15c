"""What docs/cluster/prisma.md promises, on the production overlay with its row-security component."""

import contextlib
import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import pytest
import yaml

from bench.availability.faults import FAULTS, Victim
from dev.applications.codepal import ApiError, WorkingCopy
from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from dev.host import PROJECT
from tests.e2e.codepal.sample import TIMEOUT, application_api, in_application, only, prepare, sql, wait_for
from tests.e2e.operations import maintenance_window, pick_replica

pytestmark = pytest.mark.timeout(900)

PAGE = PROJECT / "docs/cluster/prisma.md"
CA_FILE = "/etc/database/ca.crt"


def evaluate(cluster, expression, **variables):
    """Return the value of a JavaScript expression in the application's Pod, or the code of its Prisma error."""
    program = f"""
        import {{ asUser, prisma }} from "./database.js";
        console.log(JSON.stringify(await {expression}.catch((error) => error.code ?? error.message)));
        await prisma.$disconnect();
    """
    settings = [f"{name}={value}" for name, value in variables.items()]
    (line,) = in_application(cluster, "env", *settings, "node", "--input-type=module", "--eval", program)
    return json.loads(line)


def variable(cluster, name):
    (value,) = in_application(cluster, "printenv", name)
    return value


@dataclass
class Traffic:
    acknowledged: list[str] = field(default_factory=list)
    errors: list[ApiError] = field(default_factory=list)

    def wait_for_more(self):
        goal = len(self.acknowledged) + 10
        wait("ten more projects", lambda: len(self.acknowledged) >= goal, timeout=120, show=lambda: str(self.errors))


@contextlib.contextmanager
def creating_projects(api, token, prefix):
    """Create projects without a retry, from before the block until after it."""
    traffic = Traffic()
    stop = threading.Event()

    def create():
        while not stop.wait(0.05):
            name = f"{prefix}-{len(traffic.acknowledged) + len(traffic.errors)}"
            try:
                api.create_project(token, name)
                traffic.acknowledged.append(name)
            except ApiError as error:
                traffic.errors.append(error)

    with ThreadPoolExecutor() as pool:
        client = pool.submit(create)
        try:
            traffic.wait_for_more()
            yield traffic
            traffic.wait_for_more()
        finally:
            stop.set()
            client.result(timeout=120)  # raises if the application dropped a connection


def test_prisma_on_the_production_overlay(kube_cluster, kubectl, nodes, codepal_image, namespace, tmp_path):
    cluster = Cluster(kubectl, namespace, "codepal")
    objects = prepare("production", cluster, codepal_image, kube_cluster, components=["row-security"])
    only(objects, "MaintenanceSchedule")["spec"]["window"] = maintenance_window(is_open=False)
    kubectl.apply(*objects, namespace=namespace)
    wait_for(cluster, "Ready", "dbc/codepal", "migration/codepal")
    wait_for(cluster, "TablesProtected", "mdb/codepal")
    kubectl.run("rollout", "status", "deploy/codepal-web", "-n", namespace, timeout=TIMEOUT)
    api = application_api(cluster)

    check_row_security(cluster, api)
    check_certificate(cluster)
    check_schema_parameter(cluster)
    check_switchover_and_failover(cluster, api, nodes)
    check_commands(cluster, api, tmp_path)


def check_row_security(cluster, api):
    for name in ("ann", "bob"):
        token = api.sign_up(f"{name}@example.com")
        api.create_project(token, name)
        assert api.projects(token) == [name]

    # Unlike the application's query, these have no filter.
    (ann,) = sql(cluster, """SELECT id FROM "User" WHERE email = 'ann@example.com'""")
    names = "project.findMany({ select: { name: true } })"
    assert evaluate(cluster, f"asUser('{ann}', (tx) => tx.{names})") == [{"name": "ann"}]
    assert evaluate(cluster, f"prisma.{names}") == []
    assert sql(cluster, "SELECT user_id FROM audit.audit_log WHERE new_values ->> 'name' = 'ann'") == [ann]


def check_certificate(cluster):
    assert evaluate(cluster, "prisma.user.count()") == 2
    assert evaluate(cluster, "prisma.user.count()", NODE_EXTRA_CA_CERTS="") == "P1011"


def check_schema_parameter(cluster):
    cluster.database().execute('CREATE SCHEMA other; CREATE TABLE other."User" (LIKE public."User")')
    pooler = variable(cluster, "DATABASE_URL")
    assert pooler == cluster.credentials()["pooler-uri"]
    assert evaluate(cluster, "prisma.user.count()", DATABASE_URL=f"{pooler}?schema=public") == 2
    assert evaluate(cluster, "prisma.user.count()", DATABASE_URL=f"{pooler}?schema=other") == 0


def check_switchover_and_failover(cluster, api, nodes):
    token = api.sign_up("eve@example.com")
    cluster.wait_ready(timeout=TIMEOUT)
    target = pick_replica(cluster)
    with creating_projects(api, token, "switchover") as switchover:
        cluster.hand_over(target)
        cluster.wait_primary(target)
        cluster.wait_ready(timeout=TIMEOUT)
    assert switchover.errors == []

    crash = FAULTS["pid1-kill"].prepare(Victim(cluster, target, nodes))
    with creating_projects(api, token, "failover") as failover:
        crash.strike()
        wait("another primary", lambda: cluster.status().get("primary") not in (None, target), timeout=120)
    cluster.wait_ready(timeout=TIMEOUT)

    (eve,) = sql(cluster, """SELECT id FROM "User" WHERE email = 'eve@example.com'""")
    stored = {project["name"] for project in evaluate(cluster, f"asUser('{eve}', (tx) => tx.project.findMany())")}
    assert {*switchover.acknowledged, *failover.acknowledged} <= stored
    (pod,) = cluster.kubectl.list("pod", cluster.namespace, "app=codepal")
    assert pod["status"]["containerStatuses"][0]["restartCount"] == 0


def working_copy(cluster, folder):
    """Return the application on this machine, with the Pod's URLs. The image has no CLI."""
    ca = folder / "ca.crt"
    ca.write_text(cluster.credentials()["ca.crt"])
    direct = variable(cluster, "DIRECT_URL").replace(CA_FILE, str(ca))
    # The certificate is for the Service's name, which this machine cannot resolve.
    (address,) = cluster.kubectl.resolve(direct).values()
    resolver = folder / "resolver.cjs"
    resolver.write_text(
        f'const dns = require("dns"); const {{ lookup }} = dns;\n'
        f'dns.lookup = (host, ...rest) => lookup(host === "{urlsplit(direct).hostname}" ? "{address}" : host, ...rest);'
    )
    return WorkingCopy.create(
        folder,
        DATABASE_URL=variable(cluster, "DATABASE_URL"),
        DIRECT_URL=direct,
        SHADOW_DATABASE_URL=direct.replace("/app?", "/shadow?"),
        NODE_OPTIONS=f"--require {resolver}",
    )


def check_commands(cluster, api, folder):
    (manifest,) = re.findall(r"(?s)```yaml\n(apiVersion:.*?)```", PAGE.read_text())
    cluster.kubectl.apply(yaml.safe_load(manifest.replace("orders", "codepal")), namespace=cluster.namespace)
    wait_for(cluster, "Ready", "mdb/shadow")
    copy = working_copy(cluster, folder)

    copy.prisma("migrate", "status")
    copy.prisma("migrate", "deploy")
    schema = copy.folder / "prisma/postgresql.prisma"
    schema.write_text(schema.read_text().replace("model User {\n", "model User {\n  bio String?\n"))
    copy.prisma("migrate", "dev", "--name", "bio")  # fails if it sees the policies or the audit triggers as drift
    assert sql(cluster, 'SELECT count(*), count(bio) AS bios FROM "User"') == ["3\t0"]
    # A lock that stayed would block the next release.
    assert sql(cluster, "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objid = 72707369") == []

    copy.prisma("migrate", "reset", "--force")
    assert api.projects(api.sign_up("ann@example.com")) == []
