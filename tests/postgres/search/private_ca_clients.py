"""Run in the image: print which HTTPS clients reach a local server whose CA came from plain `openssl req -x509`."""

import asyncio
import contextlib
import json
import os
import shutil
import ssl
import subprocess
import tempfile
from pathlib import Path

from aiohttp import web

from matriarch.repository.spec import AzureStore, GcsStore, S3Store
from matriarch.repository.stores import azure_client, gcs_client, s3
from matriarch.search.target import open_target

CERTIFICATES = """
    for ca in right other; do openssl req -x509 -newkey rsa:2048 -nodes -keyout $ca.key -out $ca.crt -subj /CN=$ca; done
    openssl req -newkey rsa:2048 -nodes -keyout server.key -out server.csr -subj /CN=node
    echo subjectAltName=IP:127.0.0.1 > names
    openssl x509 -req -in server.csr -CA right.crt -CAkey right.key -extfile names -out server.crt
"""
FOLDER = "target-ca"


def call_clients(url, ca):
    async def search():
        async with open_target(url, Path()) as target:
            await target.request("GET", "/search")

    shutil.copy(f"{ca}.crt", f"{FOLDER}/ca.crt")
    key = {"client_email": "a@example.com", "token_uri": url, "private_key": Path("server.key").read_text()}
    files = {"access-key": "a", "secret-key": "b", "azure-credential": "A" * 86 + "==", "key.json": json.dumps(key)}
    for name, content in files.items():
        Path(FOLDER, name).write_text(content)
    place = {"endpoint": url, "credentials": FOLDER}
    amazon = s3._client(S3Store(bucket="s3", **place), 1)
    azure = azure_client.make_client(AzureStore(account="account", container="azure", **place), 1, "")
    google = gcs_client.make_client(GcsStore(bucket="gcs", project="test", **place), url, 1, "")._http
    google.credentials.before_request = lambda *_: None  # No token is requested.
    for call in (
        lambda: asyncio.run(search()),
        lambda: amazon.head_bucket(Bucket="s3"),
        azure.exists,
        lambda: google.get(f"{url}/gcs"),
    ):
        with contextlib.suppress(Exception):  # The server records who arrived.
            call()


async def main():
    reached = {"right": [], "other": []}

    async def answer(request):
        reached[ca].append(request.path.strip("/"))
        return web.json_response({})

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("server.crt", "server.key")
    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    for ca in reached:
        await asyncio.to_thread(call_clients, f"https://127.0.0.1:{runner.addresses[0][1]}", ca)
    print(json.dumps(reached))


if __name__ == "__main__":
    os.chdir(tempfile.mkdtemp())
    Path(FOLDER).mkdir()
    subprocess.run(["sh", "-ec", CERTIFICATES], check=True, capture_output=True)
    asyncio.run(main())
