"""Measure what declarative roles, the audit trail and clean-ups cost.

    python3 bench/security/overhead.py

The audit trail and the clean-up are measured on a local PostgreSQL, and the roles on a cluster of three instances on
the local Kubernetes. Progress goes to stderr, and the last line of stdout is one JSON object.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.security.overhead")

import argparse
import json
import os
import time
from typing import Any

from bench.common.commandline import AbortCatcher, positive
from bench.common.contenders import Matriarch, kubernetes, machine, revision
from bench.security import audit_trail, cleanup
from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database, resource
from dev.host import DevError, say
from matriarch.controller.role.reconcile import IDLE_POLL

PARTS = ("audit-trail", "cleanup", "roles")
TABLES = 50

# Every write gives a catalog row a new xmin, even if its values stay the same.
CATALOG_VERSIONS = "SELECT ARRAY({})".format(
    " UNION ALL ".join(
        f"SELECT xmin::text || ctid::text FROM pg_{catalog}"
        for catalog in ("authid", "auth_members", "db_role_setting", "class", "namespace", "default_acl", "database")
    )
)


def measure_roles(cluster: Cluster, count: int) -> dict[str, Any]:
    """Create `count` roles with privileges on `TABLES` tables, and then watch two idle passes for writes."""
    kubectl = cluster.kubectl
    namespace = cluster.namespace
    database = cluster.database()
    database.execute("".join(f"CREATE TABLE t{n} (id serial PRIMARY KEY);" for n in range(TABLES)))
    presets = ("read-only", "read-write")
    manifests = [
        resource("DatabaseRole", f"role-{n}", {"cluster": cluster.name, "name": f"role_{n}", "preset": presets[n % 2]})
        for n in range(count)
    ]

    def are_ready() -> bool:
        return sum(has_condition(role, "Ready") for role in kubectl.list("databaserole", namespace)) == count

    def object_versions() -> set[str]:
        found = kubectl.list("databaserole", namespace) + kubectl.list("secret", namespace, "matriarch.dev/role-of")
        return {each["metadata"]["resourceVersion"] for each in found}

    def catalog_versions() -> set[str]:
        uri = kubectl.secret("auditor-credentials", namespace)["uri"]
        return set(Database(uri, kubectl.resolve(uri)).value(CATALOG_VERSIONS))

    auditor = {"cluster": cluster.name, "name": "auditor", "preset": "backup"}  # can read pg_authid
    manifests[-1] = resource("DatabaseRole", "auditor", auditor)
    say(f"creating {count} roles")
    started = time.monotonic()
    kubectl.apply(*manifests, namespace=namespace)
    wait("all roles", are_ready, timeout=180, poll=1)
    seconds = round(time.monotonic() - started, 1)
    say(f"the roles were ready after {seconds} s; watching for writes")
    objects = object_versions()
    rows = catalog_versions()
    time.sleep(2 * IDLE_POLL + 5)
    return {
        "count": count,
        "converge_seconds": seconds,
        "idle_api_writes": len(object_versions() - objects),
        "idle_sql_writes": len(catalog_versions() - rows),
    }


def run(args: argparse.Namespace, results: dict[str, Any]) -> None:
    """Add each figure to `results` as soon as it is measured."""
    if "audit-trail" in args.parts:
        results["audit_trail"] = audit_trail.measure()
    if "cleanup" in args.parts:
        results["cleanup"] = cleanup.measure()
    if "roles" in args.parts:
        product = Matriarch(kubernetes(args.name), "bench-security", "orders")
        cluster = product.cluster
        if cluster.get() is not None:
            raise DevError(f"the namespace {cluster.namespace} is left from an earlier run; delete it first")
        try:
            product.prepare()
            results["roles"] = measure_roles(cluster, args.roles)
        finally:
            product.kubectl.run("delete", "namespace", cluster.namespace, "--ignore-not-found", "--wait=false")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS, help="what to measure (default: all)")
    parser.add_argument("--roles", type=positive, default=200, help="number of DatabaseRoles (default: 200)")
    parser.add_argument("--name", default=os.environ.get("NAME"), help="the local Kubernetes (default: demo, if up)")
    args = parser.parse_args()
    results: dict[str, Any] = {"machine": machine(), "revision": revision()}
    with AbortCatcher("security") as ended:
        run(args, results)
    print(json.dumps({**results, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())
