"""Find where the clients of a cluster with members should connect, from the stored resource. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.resources import names
from matriarch.resources.members import home_host, members


@dataclass(frozen=True, slots=True)
class Home:
    """A writer that alone may change some tables, and how an application reaches it."""

    cluster: str
    host: str
    secret: str
    uri_key: str


def homes(cluster: Mapping[str, Any]) -> list[Home]:
    """Return the cluster's home writer, followed by those of single tables, the one with the most tables first."""
    settings = (cluster["spec"].get("replication") or {}).get("multiPrimary")
    if not settings:
        return []
    name = cluster["metadata"]["name"]
    namespace = cluster["metadata"]["namespace"]
    found = []
    if default := settings.get("homeWriter"):
        # During a move, the status still has the former home.
        default = ((cluster.get("status") or {}).get("topology") or {}).get("homeWriter") or default
        secret = names.app_secret(name, names.password_sources(cluster))
        found.append(Home(f"{name}-{default}", home_host(name, namespace), secret, "home-uri"))
    of_tables = Counter(table.get("homeWriter") for table in settings.get("tables") or ())
    for writer, _ in of_tables.most_common():
        if writer not in (None, default):
            member = f"{name}-{writer}"
            found.append(Home(member, names.write_host(member, namespace), names.app_secret(member), "uri"))
    return found


def client_members(cluster: Mapping[str, Any]) -> list[str]:
    """Return the members for a client that may write to any table: the first home, or else all that take clients."""
    serving = [each["cluster"] for each in members(cluster) if each["state"] == "Active" and each["role"] != "shard"]
    if found := homes(cluster):
        return [member for member in serving if member == found[0].cluster]
    return serving
