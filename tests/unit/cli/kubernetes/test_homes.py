"""Where `status` and `connect` lead the clients of a cluster with members."""

from __future__ import annotations

import asyncio
import contextlib
from datetime import UTC, datetime

import pytest

from matriarch.cli.kubernetes import tunnel
from matriarch.cli.kubernetes.cluster import render_status
from matriarch.common.errors import Unavailable
from tests.unit.cli.kubernetes.api_server import ApiServer


def parent(replication, roles, **topology):
    members = [{"cluster": f"shop-{name}", "role": role, "state": "Active"} for name, role in roles.items()]
    return {
        "metadata": {"name": "shop", "namespace": "default"},
        "spec": {"replication": replication},
        "status": {"topology": {"members": members, **topology}},
    }


def writers(home=None, *, tables=(), **topology):
    settings = {"homeWriter": home, "tables": [{"homeWriter": writer} for writer in tables]}
    return parent({"multiPrimary": settings}, {"w1": "writer", "w2": "writer"}, **topology)


def api_with(cluster, down=()):
    slices = []
    for member in cluster["status"]["topology"]["members"]:
        name = member["cluster"]
        if name in down:
            continue
        for service, pod in ((f"{name}-rw", f"{name}-1"), (f"{name}-ro", f"{name}-2")):
            slices.append({"metadata": {"name": service}, "endpoints": [{"targetRef": {"name": pod}}]})
    return ApiServer(objects={"databaseclusters": [cluster], "endpointslices": slices})


@contextlib.asynccontextmanager
async def connected(api, *, replica=False):
    async with (
        asyncio.timeout(20),
        api.client() as kube,
        tunnel.Tunnel(kube, "default", "shop", replica=replica, timeout=0).listen(0) as port,
    ):
        reader, writer = await asyncio.open_connection(tunnel.HOST, port)
        with contextlib.closing(writer):
            writer.write(b"who")
            yield reader


@pytest.mark.parametrize(
    ("cluster", "down", "replica", "pod"),
    [
        (writers("w2"), (), False, b"shop-w2-1"),
        (writers("w2"), (), True, b"shop-w2-2"),
        (writers("w2", homeWriter="w1"), (), False, b"shop-w1-1"),
        (writers(tables=["w1", "w2", None, "w2"]), (), False, b"shop-w2-1"),
        (writers(), ("shop-w1",), False, b"shop-w2-1"),
        (parent({}, {"s1": "shard", "co": "coordinator"}), (), False, b"shop-co-1"),
    ],
)
async def test_a_tunnel_leads_to_the_member_that_takes_all_writes(cluster, down, replica, pod):
    async with connected(api_with(cluster, down), replica=replica) as reader:
        assert await reader.read(100) == pod


async def test_another_writer_does_not_stand_in_for_the_home():
    with pytest.raises(Unavailable):
        await connected(api_with(writers("w1"), down=["shop-w1"])).__aenter__()


async def test_connections_to_a_former_home_are_closed(monkeypatch):
    monkeypatch.setattr(tunnel, "CHECK_SECONDS", 0.01)
    api = api_with(writers("w1"))
    async with connected(api) as reader:
        assert await reader.read(100) == b"shop-w1-1"
        api.objects["databaseclusters"] = [writers("w2")]
        assert await reader.read() == b""


def test_status_shows_the_address_of_each_home():
    cluster = writers("w2", tables=["w1", "w2"])
    _, _, details = render_status(cluster, datetime.now(UTC)).partition("\n\n")
    lines = [line.replace(",", "").split() for line in details.splitlines()]
    assert {"home", "shop-w2", "shop-home.default.svc", "shop-app", "home-uri"} <= set(lines[1])
    assert {"home", "shop-w1", "shop-w1-rw.default.svc", "shop-w1-app", "uri"} <= set(lines[2])
    assert lines[3][0] == "writer"
    assert "home" not in render_status(writers(), datetime.now(UTC))
