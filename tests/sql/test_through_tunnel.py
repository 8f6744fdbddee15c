"""`connect` and `copy NAME` with real clients and the operator's certificates. Kubernetes is a stand-in."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import sys
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from aiohttp import web

from dev.migration_tools import prisma
from dev.toolchain import node
from matriarch.common import pki
from matriarch.kube.portforward import PROTOCOL
from matriarch.resources import names, secrets
from tests.sql.server import SqlServer
from tests.unit.cli.kubernetes.api_server import ApiServer

MATRIARCH = (sys.executable, "-m", "matriarch.cli.main")
HBA = "hostssl all postgres all trust\nhostssl all matriarch_backup all cert\nhostssl all app all scram-sha-256\n"
SHOP = """
ALTER ROLE app PASSWORD 'p@ss/word'; CREATE ROLE matriarch_backup LOGIN BYPASSRLS IN ROLE pg_read_all_data;
SET ROLE app; CREATE TABLE note AS SELECT 7 AS id
"""
NODE_CLIENT = """
const client = new (require("pg").Client)({ connectionString: process.argv[1] });
client.connect().then(() => client.query("TABLE note")).then((r) => { console.log(r.rows[0].id); client.end(); });
"""


class ForwardingApiServer(ApiServer):
    port = 0

    async def _forward(self, request, pod):
        socket = web.WebSocketResponse(protocols=(PROTOCOL,))
        await socket.prepare(request)
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)

        async def download():
            with contextlib.suppress(ConnectionError):
                for channel in (b"\0", b"\1"):
                    await socket.send_bytes(channel + (5432).to_bytes(2, "little"))
                while data := await reader.read(1 << 15):
                    await socket.send_bytes(b"\0" + data)
            await socket.close()

        downloading = asyncio.create_task(download())
        with contextlib.closing(writer):
            async for message in socket:
                writer.write(message.data[1:])
        await downloading
        return socket


def secret(name: str, data: dict[str, str]):
    return {"metadata": {"name": name}, "data": {k: base64.b64encode(v.encode()).decode() for k, v in data.items()}}


@pytest.fixture(scope="module")
def instance(sql_servers):
    """Yield the server's port and the cluster's Secrets."""
    server = SqlServer(sql_servers[0].programs, sql_servers[0].folder.with_name("tls"))
    now = datetime.now(UTC)
    ca = pki.create_ca("orders", "default", now)
    hosts = secrets.hosts(SimpleNamespace(name="orders", namespace="default"), "orders-1")
    pair = pki.issue(ca, "orders-1", hosts, now, server=True)
    backup = pki.issue(ca, "matriarch_backup", (), now, server=False)
    files = {"server.crt": pair.certificate, "server.key": pair.key, "ca.crt": ca.certificate, "pg_hba.conf": HBA}
    for name, text in files.items():
        (server.data / name).touch(mode=0o600)
        (server.data / name).write_text(text)
        server.programs.give_to_server(server.data / name)
    login = {"username": "app", "dbname": "shop", "password": "p@ss/word", "ca.crt": ca.certificate}
    certificate = {"tls.crt": backup.certificate, "tls.key": backup.key}
    with server.running("ssl = on\nssl_ca_file = 'ca.crt'"):
        server.create_database()
        server.sql(SHOP, "postgres")
        yield server.port, [secret("orders-app", login), secret(names.backup_tls("orders"), certificate)]


@pytest.fixture
async def api(instance, source, tmp_path, monkeypatch):
    api = ForwardingApiServer({"databaseclusters": [{"metadata": {"name": "orders", "uid": "1"}, "spec": {}}]})
    api.port, api.objects["secrets"] = instance
    api.route("orders-rw", "orders-1")
    async with api.client():
        kubeconfig = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": api.url}}],
            "users": [{"name": "test", "user": {"token": "test"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
        monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "my cache"))
        yield api


async def output(*command, **options) -> str:
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE, **options)
    text, _ = await asyncio.wait_for(process.communicate(), 120)
    assert process.returncode == 0
    return text.decode().strip()


@pytest.mark.parametrize("spec", [{}, {"tls": {"secretName": "own"}}], ids=["operator", "own certificate"])
async def test_clients_accept_the_url_of_connect(api, spec):
    packages = node.install(prisma.SOURCE)
    api.objects["databaseclusters"][0]["spec"] = spec
    command = (*MATRIARCH, "connect", "orders", "--port", "0", "--show-password")
    tunnel = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        url = (await asyncio.wait_for(tunnel.stdout.readline(), 120)).decode().strip()
        assert ("verify-full" in url) == (not spec)
        # The image's psql has no hosts file. It still verifies the certificate against the URL's host.
        assert await output("psql", "-XAtc", "TABLE note", f"{url}&hostaddr=127.0.0.1") == "7"
        url += "&uselibpqcompat=true" if spec else ""
        assert await output(packages.node, "-e", NODE_CLIENT, url, cwd=packages.folder) == "7"
    finally:
        tunnel.terminate()
        await tunnel.wait()


@pytest.mark.parametrize("forbidden", [{}, {names.backup_tls("orders"): 403}], ids=["backup role", "application"])
async def test_a_cluster_is_copied_without_its_roles(api, target, forbidden):
    api.statuses = forbidden
    target.create_database()
    await output(*MATRIARCH, "copy", "orders", "--to", target.url())
    assert target.sql("TABLE note; SELECT rolname FROM pg_roles WHERE oid >= 16384") == ["7", "app"]
