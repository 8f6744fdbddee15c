"""The recovery bundle: one file with everything needed to read a store after a disaster.

The key is encrypted with a passphrase (scrypt) or for a public key whose private key is kept elsewhere. The rest is not
secret: the store's address, the digests of the newest manifests, the decryptor's source and instructions. The format is
in docs/reference/backup-format.md.
"""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.crypto import sealed_box
from matriarch.repository.crypto.keys import PASSPHRASE, Kek, LocalKey, PassphraseKey, PrivateKey, PublicKey, has_slot
from matriarch.repository.manifest import Manifest

FORMAT = "matriarch-recovery-bundle/1"
MAX_LISTED_MANIFESTS = 20  # number of manifests listed
MIN_PASSPHRASE_LENGTH = 12  # minimum passphrase length
_SCRYPT = "SCRYPT-A256GCM"
_N, _R, _P = 1 << 17, 8, 1  # each guess costs 128 MiB and about half a second

INSTRUCTIONS = """\
MATRIARCH RECOVERY BUNDLE
What you need: this file, its passphrase (or the private key it is sealed for), the store, and Python 3.11 or later.
1. Take the reader out of this file:
   python3 -c 'import json,sys; print(json.load(open(sys.argv[1]))["decryptor"])' BUNDLE > matriarch-decrypt.py
   pip install cryptography zstandard
2. Download the store named below (all objects, names unchanged) into a folder named `store`:
   aws s3 sync s3://... store      or: gcloud storage rsync -r gs://... store
3. python3 matriarch-decrypt.py list   BUNDLE store
   python3 matriarch-decrypt.py verify BUNDLE store
4. A logical backup, into any new server:
   python3 matriarch-decrypt.py backup BUNDLE store sql --id ID
   psql -X -v ON_ERROR_STOP=1 -d postgres -f sql/backup.sql
   For SQLite, the first of these commands writes the database file, sql/backup.db.
   A physical one, with the archived WAL after it:
   python3 matriarch-decrypt.py wal    BUNDLE store wal
   python3 matriarch-decrypt.py backup BUNDLE store data --id ID --wal wal
   postgres -D data            (the same major version; as a user that is not root)
   psql -h "$PWD/data" -U postgres        (as the same user: nobody else gets in)
With Matriarch at hand: `matriarch restore --store ...` with the key that this bundle holds.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class BundleInfo:
    """The parts of a bundle that are not secret."""

    created: str
    address: str
    endpoint: str | None
    owner: Mapping[str, Any]
    manifests: tuple[Manifest, ...]  # newest first
    decryptor: str


def make(info: BundleInfo, key: Kek, sealed: Mapping[str, Any] | None) -> str:
    """Return the bundle's text. `sealed` comes from `with_passphrase` or `for_public_key`; None for a public key."""
    algorithm = PASSPHRASE if isinstance(key, PassphraseKey) else key.algorithm
    value = {
        "format": FORMAT,
        "created": info.created,
        "instructions": INSTRUCTIONS,
        "store": {"address": info.address, "endpoint": info.endpoint},
        "owner": dict(info.owner),
        "newest": [
            {
                "manifest": m.key,
                "sha256": m.sha256,
                "name": m.body.name,
                "kind": m.body.kind,
                "finished": m.body.finished,
            }
            for m in info.manifests[:MAX_LISTED_MANIFESTS]
        ],
        "key": {"id": key.label, "alg": algorithm, "sealed": None if sealed is None else dict(sealed)},
        "decryptor": info.decryptor,
    }
    return json.dumps(value, indent=1, ensure_ascii=False) + "\n"


def secret_of(key: Kek) -> bytes | None:
    """Return the key's secret, or None for a public key. Raises Refused (BadKey) for a key held by a service."""
    if isinstance(key, (LocalKey, PrivateKey)):
        return key.secret
    if isinstance(key, PassphraseKey):
        return key.line.encode().ljust(256, b"\n")  # The padding hides the passphrase's length.
    if isinstance(key, PublicKey):
        return None
    raise Refused(
        f"Key {key.id} cannot be exported from its key service, so it cannot be put in a bundle.", reason=Reason.BAD_KEY
    )


def with_passphrase(key_id: str, secret: bytes, passphrase: str) -> dict[str, Any]:
    """Encrypt a secret with a passphrase. Raises Refused (BadKey) if the passphrase is too short."""
    if len(passphrase) < MIN_PASSPHRASE_LENGTH:
        raise Refused(
            f"The passphrase is shorter than {MIN_PASSPHRASE_LENGTH} characters; use several words.",
            reason=Reason.BAD_KEY,
        )
    salt = secrets.token_bytes(16)
    nonce = secrets.token_bytes(12)
    wrapping = _scrypt(passphrase, salt, _N, _R, _P)
    wrapped = AESGCM(wrapping).encrypt(nonce, secret, _aad(key_id, _N, _R, _P))
    return {
        "alg": _SCRYPT, "n": _N, "r": _R, "p": _P,
        "salt": salt.hex(), "nonce": nonce.hex(), "wrapped": wrapped.hex(),
    }  # fmt: skip


def for_public_key(key_id: str, secret: bytes, recipient: PublicKey) -> dict[str, Any]:
    return dict(sealed_box.seal(recipient.public, secret, sealed_box.BUNDLE, key_id))


def _scrypt(passphrase: str, salt: bytes, n: int, r: int, p: int) -> bytes:
    return hashlib.scrypt(passphrase.encode(), salt=salt, n=n, r=r, p=p, maxmem=256 * n * r, dklen=32)


def _aad(key_id: str, n: int, r: int, p: int) -> bytes:
    return f"matriarch/bundle/1 {_SCRYPT} {key_id} {n} {r} {p}".encode()


def backups_without_slot(manifests: Iterable[Manifest], key: Kek) -> list[str]:
    """Return the names of encrypted backups whose manifest has no slot for `key`."""
    return [
        m.body.name for m in manifests if m.body.encryption is not None and not has_slot([key], m.body.encryption.slots)
    ]
