"""Encrypt a short secret for a public key with X25519, HKDF-SHA-256 and AES-256-GCM.

This resembles HPKE's base mode (RFC 9180) with a single message. The ephemeral private key is discarded, so not even
the writer can decrypt the result. The secret's purpose and ID are authenticated with it.
docs/reference/backup-format.md specifies every byte.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

ALGORITHM = "X25519"
SLOT = "slot"  # a data key in a key slot
BUNDLE = "bundle"  # a key in a recovery bundle


def derive(secret: bytes, *, salt: bytes, info: bytes, length: int) -> bytes:
    """HKDF-SHA-256 (RFC 5869)."""
    return HKDF(algorithm=SHA256(), length=length, salt=salt, info=info).derive(secret)


def unhex(text: str) -> bytes:
    """Decode lowercase hex, or raise ValueError. Accepting uppercase would hide a changed byte."""
    if not isinstance(text, str) or text != text.lower():
        raise ValueError("hex digits must be lowercase")
    return bytes.fromhex(text)


def generate() -> bytes:
    """Generate a private key."""
    return X25519PrivateKey.generate().private_bytes_raw()


def public_of(private: bytes) -> bytes:
    return X25519PrivateKey.from_private_bytes(private).public_key().public_bytes_raw()


def key_id(public: bytes) -> str:
    return derive(public, salt=b"", info=b"matriarch/x25519-id/1", length=8).hex()


def seal(public: bytes, secret: bytes, purpose: str, name: str) -> dict[str, str]:
    """Encrypt `secret`, whose ID is `name`. Raises ValueError for an invalid public key."""
    ephemeral = X25519PrivateKey.generate()
    sender = ephemeral.public_key().public_bytes_raw()
    shared = ephemeral.exchange(X25519PublicKey.from_public_bytes(public))
    aad = _associated_data(purpose, name, public)
    key, nonce = _key(shared, sender, public, aad)
    wrapped = AESGCM(key).encrypt(nonce, secret, aad)
    return {"alg": ALGORITHM, "kek": key_id(public), "epk": sender.hex(), "wrapped": wrapped.hex()}


def unseal(private: bytes, slot: Mapping[str, Any], purpose: str, name: str) -> bytes:
    """Decrypt a slot. Raises InvalidTag, ValueError, KeyError or TypeError unless key, purpose and name match."""
    sender = unhex(slot["epk"])
    public = public_of(private)
    shared = X25519PrivateKey.from_private_bytes(private).exchange(X25519PublicKey.from_public_bytes(sender))
    aad = _associated_data(purpose, name, public)
    key, nonce = _key(shared, sender, public, aad)
    return AESGCM(key).decrypt(nonce, unhex(slot["wrapped"]), aad)


def _associated_data(purpose: str, name: str, public: bytes) -> bytes:
    return f"matriarch/{purpose}/1 {ALGORITHM} {name} {key_id(public)}".encode()


def _key(shared: bytes, sender: bytes, public: bytes, aad: bytes) -> tuple[bytes, bytes]:
    # The nonce is derived together with the key. The ephemeral key pair makes both unique.
    both = derive(shared, salt=sender + public, info=b"matriarch/x25519-wrap/1 " + aad, length=44)
    return both[:32], both[32:]
