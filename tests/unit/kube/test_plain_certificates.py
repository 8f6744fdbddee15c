"""API server certificates without an Authority Key Identifier, as on Amazon EKS, which Python 3.13 rejects."""

from __future__ import annotations

import asyncio
import json
import ssl
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

import kopf
import pytest
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from matriarch.controller import watching
from matriarch.kube.client import Kube
from matriarch.kube.config import connection


@pytest.fixture
def kubeconfig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """For a server on 127.0.0.1 with a certificate of `tmp_path`; contexts are as strict as Python 3.13 makes them."""
    usual = ssl.create_default_context

    def strict(*args: object, **kwargs: object) -> ssl.SSLContext:
        context = usual(*args, **kwargs)  # type: ignore[arg-type]
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)
    issuer, issuer_key = certificate("authority", None, None)
    leaf, leaf_key = certificate("server", issuer, issuer_key)
    (tmp_path / "ca.crt").write_bytes(issuer.public_bytes(serialization.Encoding.PEM))
    key = leaf_key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (tmp_path / "server.pem").write_bytes(leaf.public_bytes(serialization.Encoding.PEM) + key)
    return tmp_path / "config"


def certificate(
    name: str, issuer: x509.Certificate | None, issuer_key: ec.EllipticCurvePrivateKey | None
) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.now(UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(x509.BasicConstraints(ca=issuer is None, path_length=None), critical=True)
    )
    if issuer:
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), False)
    return builder.sign(issuer_key or key, hashes.SHA256()), key


async def serve(config: Path) -> web.AppRunner:
    async def answer(_: web.Request) -> web.Response:
        return web.json_response({"resources": [{"name": "databaseclusters"}]})

    app = web.Application()
    app.router.add_get("/apis/matriarch.dev/v1alpha1", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(config.parent / "server.pem")
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    server = f"https://127.0.0.1:{runner.addresses[0][1]}"
    document = {
        "current-context": "a",
        "clusters": [{"name": "a", "cluster": {"server": server, "certificate-authority": "ca.crt"}}],
        "users": [{"name": "a", "user": {"token": "t"}}],
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
    }
    config.write_text(json.dumps(document))  # noqa: ASYNC240 - a small file
    return runner


async def test_client_accepts_certificate_without_key_identifier(kubeconfig: Path) -> None:
    runner = await serve(kubeconfig)
    kube = Kube(connection(kubeconfig))
    try:
        assert await kube.served("matriarch.dev", "v1alpha1") == {"databaseclusters"}
    finally:
        await kube.close()
        await runner.cleanup()


async def test_kopf_accepts_certificate_without_key_identifier(
    kubeconfig: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runner = await serve(kubeconfig)
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    monkeypatch.chdir(kubeconfig.parent)  # Kopf resolves kubeconfig paths against the working directory
    try:
        login = await watching._login(settings=kopf.OperatorSettings())
        assert login is not None
        tls = login.as_ssl_context()
        host, port = runner.addresses[0][:2]
        _, writer = await asyncio.open_connection(host, port, ssl=tls, server_hostname=host)
        writer.close()
    finally:
        await runner.cleanup()
    assert tls.verify_mode == ssl.CERT_REQUIRED
    assert tls.check_hostname


async def test_certificate_from_other_ca_is_still_refused(kubeconfig: Path) -> None:
    runner = await serve(kubeconfig)
    other, _ = certificate("authority", None, None)
    (kubeconfig.parent / "ca.crt").write_bytes(other.public_bytes(serialization.Encoding.PEM))
    kube = Kube(connection(kubeconfig))
    try:
        with pytest.raises(Exception, match="certificate verify failed"):
            await kube.served("matriarch.dev", "v1alpha1")
    finally:
        await kube.close()
        await runner.cleanup()
