"""The command also runs on macOS, where Python lacks the Linux-only APIs."""

from __future__ import annotations

import subprocess
import sys

from tests.support.without_linux import start_up_code


def without_linux(code: str) -> str:
    script = f"{start_up_code()}\nimport asyncio\n{code}"
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


def test_kubernetes_client_works_without_linux_apis() -> None:
    code = """
from aiohttp import web
from matriarch.cli.commands import force_promote, switchover
from matriarch.cli.kubernetes import cluster
from matriarch.common.errors import Unavailable
from matriarch.kube.client import Kube
from matriarch.kube.config import Connection, Credentials

async def main():
    app = web.Application()
    app.router.add_get("/{path:.*}", lambda _: answer())
    async def answer():
        return web.json_response({"resources": [{"name": "x"}]})
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    kube = Kube(Connection(f"http://127.0.0.1:{runner.addresses[0][1]}", None, Credentials()))
    print(*await kube.served("a", "v1"), kube.is_unavailable)
    await runner.cleanup()
    try:
        await kube.served("a", "v1")
    except Unavailable:
        print(kube.is_unavailable)
    await kube.close()

asyncio.run(main())
"""
    assert without_linux(code).split() == ["x", "False", "True"]


def test_database_session_works_without_linux_apis() -> None:
    code = """
from unittest import mock
import asyncpg
from matriarch.sql.server import Session

with socket.socket() as sock, mock.patch.object(asyncpg.Connection, "__init__", lambda *_, **__: None):
    Session(None, mock.Mock(get_extra_info=lambda _: sock))
    print(sock.getsockopt(socket.IPPROTO_TCP, 4))
"""
    assert without_linux(code) == "30"


def test_windows_users_are_sent_to_wsl() -> None:
    code = "import sys; sys.platform = 'win32'; sys.modules['fcntl'] = None; from matriarch.cli.main import main"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False)
    (line,) = result.stderr.splitlines()
    assert (result.returncode, result.stdout, "WSL" in line) == (1, "", True)


def test_a_key_is_loaded_through_a_private_file_that_is_removed() -> None:
    code = """
import pathlib, ssl
from datetime import UTC, datetime
from matriarch.common import pki
from matriarch.common.handshake import load_pair

class Context(ssl.SSLContext):
    def load_cert_chain(self, path, **options):
        self.path = pathlib.Path(path)
        print(oct(self.path.stat().st_mode & 0o777))
        super().load_cert_chain(path, **options)

pair, other = (pki.create_ca(name, "test", datetime.now(UTC)) for name in "ab")
for key in (pair.key, other.key):
    context = Context(ssl.PROTOCOL_TLS_CLIENT)
    try:
        load_pair(context, pki.Pair(pair.certificate, key))
    except ssl.SSLError:
        print("mismatch")
    print(context.path.exists())
"""
    assert without_linux(code).split() == ["0o600", "False", "0o600", "mismatch", "False"]
