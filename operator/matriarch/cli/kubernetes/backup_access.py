"""Check that a Job could read a Backup: its store's Secrets or claim exist, and its key fits."""

from __future__ import annotations

import base64
from collections.abc import Sequence

from matriarch.common.console import note
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.store_access import choose_store, entries_to_read
from matriarch.decide.jobs import JobDependency, check_dependencies
from matriarch.decide.objects import Manifest, status_of
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Kube, Object
from matriarch.repository.crypto.keys import Kek, PassphraseKey


def stores_of(cluster: Object | None) -> Sequence[Manifest]:
    return cluster["spec"].get("backup", {}).get("stores", ()) if cluster is not None else ()


async def present_store(kube: Kube, backup: Object, cluster: Object | None) -> Manifest | Verdict:
    """Return the store through which the controller would read a complete Backup of `cluster`."""
    recorded = backup["status"]["store"]
    secrets_exist = await check_store(kube, backup, recorded) is None
    return choose_store(recorded, stores_of(cluster), secrets_exist=secrets_exist)


async def check_store(kube: Kube, backup: Object, store: Manifest) -> Verdict | None:
    namespace = backup["metadata"]["namespace"]
    name = store["name"]
    if "local" in store:
        claim = store["local"].get("claimName") or f"{backup['spec']['cluster']}-store-{name}"
        if await kube.get("PersistentVolumeClaim", namespace, claim) is None:
            need = JobDependency(kind="PersistentVolumeClaim", name=claim, holds=f"the backups of store {name}")
            return check_dependencies([need])
    return await _check_credentials(kube, namespace, store)


async def check_source_store(kube: Kube, namespace: str, source: Manifest) -> Verdict | None:
    """Check the Secrets that a Restore's `source.store` names. Only the store shows whether the key fits."""
    if missing := await _check_credentials(kube, namespace, {**source, "name": "source"}):
        return missing
    key = await _read_key(kube, namespace, source["keySecret"]) if "keySecret" in source else None
    return key if isinstance(key, Verdict) else None


async def _check_credentials(kube: Kube, namespace: str, store: Manifest) -> Verdict | None:
    name = store["name"]
    needs = []
    for entry in entries_to_read(store):
        found = _filled_keys(await kube.get("Secret", namespace, entry.secret))
        if found is None or found.isdisjoint(entry.spellings):
            holds = f"the {entry.key} of store {name}"
            needs.append(JobDependency(kind="Secret", name=entry.secret, holds=holds, keys=(entry.key,), found=found))
    return check_dependencies(needs)


async def check_key(kube: Kube, backup: Object, cluster: Object | None) -> Verdict | None:
    reference = backup["status"].get("keySecret")
    if reference is None:
        return None
    key = await _read_key(kube, backup["metadata"]["namespace"], reference)
    return key if isinstance(key, Verdict) else _compare_key(key, reference["name"], backup, cluster)


async def _read_key(kube: Kube, namespace: str, reference: Manifest) -> Kek | Verdict:
    name = reference["name"]
    entry = reference.get("key", "key")
    secret = await kube.get("Secret", namespace, name)
    found = _filled_keys(secret)
    need = JobDependency(kind="Secret", name=name, holds="the backup encryption key", keys=(entry,), found=found)
    if missing := check_dependencies([need]):
        return missing
    assert secret is not None
    try:
        return Kek.parse(base64.b64decode(secret["data"][entry]), origin=f"Key {entry} of Secret {name}")
    except Refused as error:
        return Verdict.stalled("InvalidSecret", str(error))


def _compare_key(key: Kek, secret: str, backup: Object, cluster: Object | None) -> Verdict | None:
    if not key.opens:
        message = f"Secret {secret} holds a public key. Restore with source.store, and name the private key there."
        return Verdict.stalled(Reason.WRONG_KEY, message)
    key_id = backup["status"].get("keyId")
    # A passphrase can be compared only with the salt, which is in the store.
    if key_id is None or isinstance(key, PassphraseKey) or key_id in {reader.id for reader in key.readers()}:
        return None

    # A rotation lets another key open the backup, and only the cluster's store check can see that.
    difference = (
        f"Backup {backup['metadata']['name']} was encrypted with key {key_id}, but Secret {secret} has {key.id}."
    )
    for store in status_of(cluster).get("backup", {}).get("stores", ()):
        unreadable = {other["keyId"] for other in store.get("otherKeys", ())}
        if store["name"] == backup["status"]["store"]["name"] and key_id in unreadable:
            return Verdict.stalled(Reason.WRONG_KEY, f"{difference} Put the earlier key back.")
    note(f"warning: {difference} The Restore fails unless `matriarch keys rotate` has run for this key.")
    return None


def _filled_keys(secret: Object | None) -> frozenset[str] | None:
    if secret is None:
        return None
    return frozenset(key for key, value in secret.get("data", {}).items() if value)
