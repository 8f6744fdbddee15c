"""Generate key pairs and the disaster recovery bundle."""

from __future__ import annotations

import json
import os
from datetime import UTC, datetime
from pathlib import Path

from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import show, usage
from matriarch.common.console import note
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.local.listing import list_manifests
from matriarch.repository import ownership
from matriarch.repository.crypto import bundle, sealed_box
from matriarch.repository.crypto.bundle import BundleInfo
from matriarch.repository.crypto.keys import Kek, PrivateKey, PublicKey
from matriarch.repository.names import timestamp
from matriarch.repository.stores.base import Store

DECRYPTOR = Path(__file__).with_name("decryptor.txt")
"""A copy of docs/recovery/matriarch-decrypt.py that is installed with the CLI."""


def make_pair(private: Path, public: Path) -> None:
    """Write a new key pair. Neither file may exist, so that no key is overwritten."""
    key = PrivateKey(sealed_box.generate())
    for path in (private, public):
        if path.exists():
            raise Refused(f"{path} already exists, and key files are never overwritten.", reason=Reason.BAD_KEY)
    _write(private, key.text + "\n")
    try:
        _write(public, key.public.text + "\n")
    except Refused:
        private.unlink()  # a leftover private key would block the next attempt
        raise
    show(key.id)
    note(
        f"Put {public} in the cluster's Secret for writing backups. Keep {private} where you run restores, and "
        "make a copy of it."
    )


def make_bundle(options: StoreOptions, out: Path, passphrase: str | None, recipient: Path | None) -> None:
    if out.exists():
        usage(f"{out} already exists. Choose another file name.")
    access = StoreAccess(options)
    if len(access.keys) != 1:
        raise Refused("A bundle holds one key. Specify exactly one with --key-file.", reason=Reason.KEY_MISSING)
    (key,) = access.keys
    access.spec = next((spec for spec in access.specs if spec.bucket), access.spec)  # It outlives the machine.
    endpoint = getattr(access.spec.bucket, "endpoint", None) or options.endpoint
    store = access.call(access.open_generations, "inspecting the store")[0]
    known = access.call(lambda: _read_bundle_info(store, endpoint), "reading manifests")
    others = bundle.backups_without_slot(known.manifests, key)
    _write(out, bundle.make(known, key, _seal_key(key, passphrase, recipient)))
    show(f"{out}: key {key.label}")
    if not key.opens:
        note("Only a public key was given, so the bundle contains no key. Keep the private key with it.")
    for name in others:
        note(
            f"the manifest of {name} does not list this key (a key slot added later may decrypt it; see "
            "`matriarch keys list`)"
        )
    note(
        "Keep the bundle outside this Kubernetes cluster and outside the store, and test it: see "
        "docs/recovery/README.md."
    )


def _seal_key(key: Kek, passphrase: str | None, recipient: Path | None) -> dict[str, object] | None:
    secret = bundle.secret_of(key)
    if secret is None:
        return None
    if recipient is not None:
        public = Kek.read(recipient)
        if isinstance(public, PrivateKey):
            public = public.public
        if not isinstance(public, PublicKey):
            raise Refused(f"{recipient} does not contain a public key.", reason=Reason.BAD_KEY)
        return bundle.for_public_key(key.label, secret, public)
    assert passphrase is not None
    return bundle.with_passphrase(key.label, secret, passphrase)


def _read_bundle_info(store: Store, endpoint: str | None) -> BundleInfo:
    ownership.require_cluster(store)
    try:
        owner = json.loads(ownership.read_claim(store) or b"")
    except ValueError:
        raise Corrupt(f"{store.address}/{ownership.OWNER} is damaged.", reason=Reason.MANIFEST_CORRUPT) from None
    return BundleInfo(
        created=timestamp(datetime.now(UTC)),
        address=store.address,
        endpoint=endpoint,
        owner=owner,
        manifests=list_manifests(store),
        decryptor=DECRYPTOR.read_text(encoding="utf-8"),
    )


def _write(path: Path, text: str) -> None:
    """Create a file that only its owner can read, and fsync it before returning. Raises Refused."""
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with os.fdopen(fd, "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        raise Refused(f"Cannot write {path}: {error.strerror}.", reason=Reason.BAD_SPEC) from None
