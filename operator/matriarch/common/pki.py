"""Create and inspect a cluster's keys and certificates: one CA, and certificates for the instances and Jobs.

This is the only module that generates their private keys. `decide/cluster/certificates.py` decides which certificates
to issue or renew.
"""

from __future__ import annotations

import base64
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import lru_cache
from ipaddress import IPv4Address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from matriarch.common.certificates import CA_LIFETIME, LEAF_LIFETIME, Certificate
from matriarch.common.errors import Corrupt

_MAX_COMMON_NAME = 64  # the limit of RFC 5280
_BACKDATED = timedelta(minutes=10)  # allows for clock skew between nodes


@dataclass(frozen=True, slots=True)
class Pair:
    """A certificate and its private key, both in PEM format."""

    certificate: str
    key: str

    def __repr__(self) -> str:
        return "Pair(…)"


def create_ca(cluster: str, namespace: str, now: datetime) -> Pair:
    """Create a self-signed CA for one cluster."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"matriarch {namespace}/{cluster}"[:_MAX_COMMON_NAME])])
    builder = (
        _builder(name, name, key.public_key(), now, CA_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(ca=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    return _pair(builder.sign(key, hashes.SHA256()), key)


def issue(
    authority: Pair,
    common_name: str,
    hosts: Iterable[str | IPv4Address],
    now: datetime,
    life: timedelta = LEAF_LIFETIME,
    *,
    server: bool,
) -> Pair:
    """Issue a client certificate signed by `authority`. With `server`, it is also valid as a server certificate.

    Raises:
        Corrupt: The CA's key or certificate cannot be read.
    """
    ca, ca_key = _load(authority)
    key = ec.generate_private_key(ec.SECP256R1())
    uses = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if server else [])]
    until = min(now + life, ca.not_valid_after_utc) - now
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    builder = (
        _builder(subject, ca.subject, key.public_key(), now, until)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(ca=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(
                ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
            ),
            critical=False,
        )
    )
    if names := [x509.DNSName(h) if isinstance(h, str) else x509.IPAddress(h) for h in hosts]:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return _pair(builder.sign(ca_key, hashes.SHA256()), key)


def new_heartbeat_key() -> str:
    """Return 32 random bytes in hexadecimal."""
    return secrets.token_hex(32)


def new_password() -> str:
    """Return a password with 190 random bits. It has only letters and digits, so it never needs quoting."""
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
    return "".join(secrets.choice(alphabet) for _ in range(32))


@lru_cache(maxsize=64)  # a reconcile describes each certificate several times
def describe(pem: str) -> Certificate | None:
    """Describe the first certificate in `pem`, or return None if it cannot be parsed."""
    try:
        certificate = x509.load_pem_x509_certificate(pem.encode())
    except ValueError:
        return None
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        hosts = frozenset(names.get_values_for_type(x509.DNSName))
    except x509.ExtensionNotFound:
        hosts = frozenset()
    try:
        issuer = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier or b""
    except x509.ExtensionNotFound:
        issuer = b""
    return Certificate(
        fingerprint=certificate.fingerprint(hashes.SHA256()).hex(),
        key_id=x509.SubjectKeyIdentifier.from_public_key(certificate.public_key()).digest.hex(),
        issuer_key_id=issuer.hex(),
        hosts=hosts,
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
    )


def key_matches(pair: Pair) -> bool:
    """Return whether the private key is readable and matches the certificate."""
    try:
        _load(pair)
    except Corrupt:
        return False
    return True


def fingerprints(bundle: str) -> frozenset[str]:
    """Return the fingerprints of all certificates in a PEM bundle, or an empty set if it cannot be parsed."""
    try:
        return frozenset(c.fingerprint(hashes.SHA256()).hex() for c in x509.load_pem_x509_certificates(bundle.encode()))
    except ValueError:
        return frozenset()


def signer(certificate: str, bundle: str) -> str:
    """Return the PEM of the CA in `bundle` that issued `certificate`, matched by key ID, or "" if there is none."""
    signed = describe(certificate)
    try:
        certificates = x509.load_pem_x509_certificates(bundle.encode())
    except ValueError:
        return ""
    texts = (issuer.public_bytes(serialization.Encoding.PEM).decode() for issuer in certificates)
    return next((t for t in texts if signed and (issuer := describe(t)) and issuer.key_id == signed.issuer_key_id), "")


def additional_certificates(bundle: str, known: str) -> tuple[str, ...]:
    """Return the certificates in `bundle` that are not in `known`, as PEM. There are none if it cannot be parsed."""
    try:
        certificates = x509.load_pem_x509_certificates(bundle.encode())
    except ValueError:
        return ()
    excluded = fingerprints(known)
    others = (c for c in certificates if c.fingerprint(hashes.SHA256()).hex() not in excluded)
    return tuple(dict.fromkeys(c.public_bytes(serialization.Encoding.PEM).decode() for c in others))


def text(secret: Mapping[str, object] | None, key: str) -> str:
    """Return one decoded value of a Secret, or an empty string if it is missing or not text."""
    data = (secret or {}).get("data")
    value = data.get(key) if isinstance(data, Mapping) else None
    try:
        return base64.b64decode(str(value or "")).decode()
    except ValueError:
        return ""


def pair_in(secret: Mapping[str, object] | None) -> Pair:
    return Pair(text(secret, "tls.crt"), text(secret, "tls.key"))


def _load(pair: Pair) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    try:
        certificate = x509.load_pem_x509_certificate(pair.certificate.encode())
        key = serialization.load_pem_private_key(pair.key.encode(), password=None)
    except ValueError as e:
        raise Corrupt("the CA's certificate or key cannot be read; restore its Secret", reason="BadCA") from e
    if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
        raise Corrupt("the CA's key does not match its certificate; restore its Secret", reason="BadCA")
    return certificate, key


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, now: datetime, life: timedelta
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATED)
        .not_valid_after(now + life)
    )


def _usage(*, ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not ca,
        key_cert_sign=ca,
        crl_sign=ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _pair(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> Pair:
    pem = certificate.public_bytes(serialization.Encoding.PEM).decode()
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return Pair(pem, private.decode())
