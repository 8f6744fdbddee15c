"""The shop's clients. A sale is written to a table, a hypertable, a graph and the cache, and read back from each."""

from __future__ import annotations

import json
from dataclasses import dataclass
from decimal import Decimal
from urllib.parse import urlsplit

from dev.clients.kubectl import wait
from dev.clients.product import Cluster, Database
from dev.servers.opensearch import OpenSearch
from tests.e2e.combined.manifests import CACHE_CLIENT

PURCHASES = """
    cypher('social', $$ MATCH (p:Person)-[:BOUGHT]->(i:Item) RETURN i.id, p.name $$) AS (id agtype, name agtype)
"""


@dataclass(frozen=True)
class Sale:
    id: int
    name: str
    price: Decimal


def connect(
    cluster: Cluster, database: str, *, secret: str = "orders-app", key: str = "uri", at: Cluster | None = None
) -> Database:
    """Return a client with a URI from the cluster's Secret. With `at`, it takes these credentials to another site."""
    uri = urlsplit(cluster.kubectl.secret(secret, cluster.namespace)[key])._replace(path=f"/{database}").geturl()
    if at is not None:
        uri = uri.replace(f"orders-rw.{cluster.namespace}", f"orders-r.{at.namespace}")
    return Database(uri, cluster.kubectl.resolve(uri))


def pooled(cluster: Cluster, database: str) -> Database:
    return connect(cluster, database, key="pooler-uri")


def write_sale(cluster: Cluster, name: str, price: Decimal) -> Sale:
    """Write to the three databases through the pooler."""
    insert = f"INSERT INTO item (name, price) VALUES ('{name}', {price}) RETURNING id"
    sale = Sale(pooled(cluster, "app").value(insert), name, price)

    # Each reading is on a day of its own, so that every write creates a chunk.
    reading = f"INSERT INTO readings VALUES (date '2020-01-01' + {sale.id}, '{name}', {sale.id})"
    pooled(cluster, "metrics").execute(reading)

    purchase = f"CREATE (:Person {{name: '{name}'}})-[:BOUGHT]->(:Item {{id: {sale.id}}})"
    pooled(cluster, "graph").execute(f"SELECT * FROM cypher('social', $$ {purchase} $$) AS (v agtype)")
    return sale


def read_table(database: Database) -> list[Sale]:
    return [Sale(*row) for row in database.rows("SELECT id, name, price FROM item ORDER BY id")]


def read_hypertable(database: Database) -> dict[int, str]:
    query = "SELECT last(value, time)::int, last(sensor, time) FROM readings GROUP BY time_bucket('1 day', time)"
    return dict(database.rows(query))


def read_graph(database: Database) -> dict[int, str]:
    return {json.loads(item): json.loads(name) for item, name in database.rows(f"SELECT * FROM {PURCHASES}")}


def read_index(engine: OpenSearch, index: str) -> list[Sale]:
    documents = sorted(engine.documents(index).values(), key=lambda document: document["id"])
    return [Sale(document["id"], document["name"], Decimal(str(document["price"]))) for document in documents]


def search_by_price(engine: OpenSearch, index: str, price: Decimal) -> list[str]:
    """Return the names of the items within a tenth of the price."""
    bounds = {"gt": float(price) - 0.1, "lt": float(price) + 0.1}
    answer = engine.request("POST", f"/{index}/_search", {"query": {"range": {"price": bounds}}})
    return [hit["_source"]["name"] for hit in answer["hits"]["hits"]]


def cache_sale(cluster: Cluster, sale: Sale) -> None:
    """kube-proxy can lag behind a cache that has just restarted."""
    wait("the cache's Service", lambda: _send_to_cache(cluster, f"HSET names {sale.id} {sale.name}"), timeout=60)


def read_cache(cluster: Cluster) -> dict[int, str]:
    return {int(key): name for key, name in json.loads(_send_to_cache(cluster, "HGETALL names")).items()}


def _send_to_cache(cluster: Cluster, command: str) -> str:
    """Run valkey-cli in the application's Pod, which has only the cache's Secret."""
    in_application = ("exec", "deployment/works", "-n", cluster.namespace, "--")
    return cluster.kubectl.run(*in_application, "sh", "-c", f"{CACHE_CLIENT} {command}")
