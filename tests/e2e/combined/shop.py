"""The shop's two sites, the data that they should hold, and the checks that follow every step."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial

import asyncpg
import msgspec
import pytest

from dev.clients.kubectl import Object, condition, has_condition, wait
from dev.clients.product import API_VERSION, Cluster
from dev.servers.opensearch import OpenSearch
from matriarch.decide.health.cluster import assess_cluster
from tests.e2e.combined import clients
from tests.e2e.combined.clients import Sale
from tests.e2e.combined.manifests import Repository
from tests.e2e.inside import VOLUME, PodShell
from tests.e2e.recover.logins import Login
from tests.e2e.sqlite_cluster.application import matriarch
from tests.health.surfaces import problems_of

TIMEOUT = 420
STANDING_BY = ("ReplicaCluster", "ClusterIsReplica")
"""The reasons of a resource that is ready only because its cluster is a replica cluster."""


@dataclass
class Site:
    cluster: Cluster
    instances: int
    cached: dict[int, str] = field(default_factory=dict)
    """What its cache should hold."""


@dataclass
class Shop:
    repository: Repository
    engine: OpenSearch
    primary: Site
    standby: Site
    sales: list[Sale] = field(default_factory=list)
    """What every part should hold."""
    logins: list[Login] = field(default_factory=list)
    """What clients have read from the Secrets, before and after a rotation. They read none again."""
    price: Decimal = Decimal(10)
    """The price of the last sale. Each has its own."""

    @property
    def sites(self) -> tuple[Site, Site]:
        return self.primary, self.standby

    @property
    def index(self) -> str:
        return self.repository.index_name(self.primary.cluster)

    def apply(self, site: Site) -> None:
        """Apply the site's manifests. They name a source once the database has its system identifier."""
        spec: Object = {"instances": site.instances}
        if system_identifier := self.primary.cluster.status().get("systemIdentifier"):
            is_standby = site is self.standby
            peer = self.primary if is_standby else self.standby
            spec["replica"] = self.repository.replica(peer.cluster, system_identifier, enabled=is_standby)
        manifests = [*self.repository.dependants(site.cluster), self.repository.cluster(**spec)]
        site.cluster.kubectl.apply(*manifests, namespace=site.cluster.namespace)

    def sell(self, name: str) -> None:
        """Write a sale, and cache it at both sites, as their readers would."""
        self.price += 1
        sale = clients.write_sale(self.primary.cluster, name, self.price)
        self.sales.append(sale)
        for site in self.sites:
            clients.cache_sale(site.cluster, sale)
            site.cached[sale.id] = sale.name

    def check(self, step: str) -> None:
        """Check what the step has left, and that a new write still reaches every part."""
        for site in self.sites:
            self.wait_ready(site)
        self.wait_indexed()  # without the help of a new write
        self.sell(step)
        self.check_data()
        assert clients.search_by_price(self.engine, self.index, self.price) == [step]
        for site in self.sites:
            check_problems(site.cluster)
            assert quarantined_wal(site.cluster) == []

    def wait_ready(self, site: Site) -> None:
        """Wait for each of the site's resources, as Flux and Argo CD do."""
        cluster = site.cluster
        cluster.wait_ready(timeout=TIMEOUT)

        def unready() -> dict[str, object]:
            conditions = {}
            for manifest in self.repository.dependants(cluster):
                if manifest["apiVersion"] != API_VERSION:
                    continue
                kind = "databases" if manifest["kind"] == "Database" else manifest["kind"].lower()
                found = cluster.kubectl.require(kind, manifest["metadata"]["name"], cluster.namespace)
                ready = condition(found, "Ready")
                missed_promotion = site is self.primary and ready.get("reason") in STANDING_BY
                if missed_promotion or not has_condition(found, "Ready") or has_condition(found, "Reconciling"):
                    conditions[f"{kind}/{manifest['metadata']['name']}"] = ready
            return conditions

        wait_equal(f"the unready resources in {cluster.namespace}", unready, {})
        wait_rolled_out(cluster)

    def check_data(self) -> None:
        """Read every part. The standby site, the index and the caches follow the primary after a delay."""
        cluster = self.primary.cluster
        names = {sale.id: sale.name for sale in self.sales}
        assert clients.read_table(clients.pooled(cluster, "app")) == self.sales
        assert clients.read_hypertable(clients.pooled(cluster, "metrics")) == names
        assert clients.read_graph(clients.pooled(cluster, "graph")) == names
        clients.connect(cluster, "graph").execute("LOAD '$libdir/plugins/age'")
        self._check_roles(at=None)

        standby = self.standby.cluster
        wait_replayed(cluster, standby)
        assert clients.read_graph(clients.connect(cluster, "graph", at=standby)) == names
        self._check_roles(at=standby)

        self.wait_indexed()
        for site in self.sites:
            wait_equal(f"the cache in {site.cluster.namespace}", partial(clients.read_cache, site.cluster), site.cached)

    def wait_indexed(self) -> None:
        wait_equal("the search index", lambda: clients.read_index(self.engine, self.index), self.sales)

    def _check_roles(self, at: Cluster | None) -> None:
        cluster = self.primary.cluster
        analyst = clients.connect(cluster, "app", secret="analyst-credentials", at=at)
        dashboard = clients.connect(cluster, "metrics", secret="dashboard-credentials", at=at)
        assert clients.read_table(analyst) == self.sales
        assert clients.read_hypertable(dashboard) == {sale.id: sale.name for sale in self.sales}
        if at is None:
            with pytest.raises(asyncpg.InsufficientPrivilegeError):
                analyst.execute("BEGIN READ WRITE; DELETE FROM item")


def wait_equal(what: str, read: Callable[[], object], expected: object) -> None:
    wait(what, lambda: read() == expected, timeout=TIMEOUT, poll=1, show=lambda: f"{read()} is not {expected}")


def wait_rolled_out(cluster: Cluster) -> None:
    """Wait for the pooler, the cache, the search worker and the application."""
    cluster.kubectl.run("rollout", "status", "deployment", "-n", cluster.namespace, timeout=TIMEOUT)


def wait_replayed(source: Cluster, standby: Cluster) -> None:
    written = source.database().value("SELECT pg_current_wal_lsn()")
    reader = clients.connect(source, "app", at=standby)
    wait_equal(
        "the replay at the standby", lambda: reader.value("SELECT pg_last_wal_replay_lsn() >= $1", written), True
    )


def check_problems(cluster: Cluster, *expected: str) -> Object:
    """Wait until the cluster has exactly these problems, each as `Type/Reason`. Return the assessment of `status`."""

    def assessment() -> Object:
        return msgspec.to_builtins(assess_cluster(cluster.get(), datetime.now(UTC)))

    wait(
        f"the problems {expected} in {cluster.namespace}",
        lambda: problems_of(assessment()) == set(expected),
        timeout=TIMEOUT,
        poll=1,
        show=lambda: str(assessment()),
    )
    shown = json.loads(matriarch(cluster, "status", "orders", "-o", "json").stdout)["assessment"]
    assert problems_of(shown) == set(expected), shown
    return shown


def quarantined_wal(cluster: Cluster) -> list[str]:
    """Look on the volumes, because the status reports such a file only after some minutes."""
    files = []
    for instance in cluster.instances():
        files += PodShell(cluster, instance).run("find", VOLUME, "-maxdepth", "2", "-path", "*/damaged-wal/*").split()
    return files
