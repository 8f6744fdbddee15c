"""A user's CA, and server certificates from it as cert-manager writes them."""

from __future__ import annotations

import base64
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from matriarch.common import pki


def company_ca() -> pki.Pair:
    return pki.create_ca("company", "pki", datetime.now(UTC) - timedelta(days=1))


def dns_names(cluster: str, namespace: str) -> list[str]:
    internal = (f"{cluster}-rw", f"{cluster}-ro", f"*.{cluster}-members", f"{cluster}-pooler-rw")
    return ["db.example.com", *(f"{name}.{namespace}.svc" for name in internal)]


def issue_certificate(
    ca: pki.Pair, names: Iterable[str], *, life: timedelta = timedelta(days=90), bits: int = 2048
) -> dict[str, str]:
    """Return a Secret's values. Like cert-manager's defaults: an empty subject, and an RSA key in PKCS #1."""
    key = rsa.generate_private_key(65537, bits)
    now = datetime.now(UTC)
    pem = serialization.Encoding.PEM
    issuer = x509.load_pem_x509_certificate(ca.certificate.encode())
    certificate = (
        x509.CertificateBuilder(issuer.subject, x509.Name([]), key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=2))
        .not_valid_after(now + life)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name) for name in names]), critical=True)
        .sign(serialization.load_pem_private_key(ca.key.encode(), None), hashes.SHA256())
    )
    private = key.private_bytes(pem, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
    return {"tls.crt": certificate.public_bytes(pem).decode(), "tls.key": private.decode(), "ca.crt": ca.certificate}


def tls_secret(name: str, namespace: str, values: dict[str, str]) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "kubernetes.io/tls",
        "metadata": {"name": name, "namespace": namespace},
        "data": {key: base64.b64encode(value.encode()).decode() for key, value in values.items()},
    }
