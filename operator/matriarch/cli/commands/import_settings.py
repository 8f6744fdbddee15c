"""`matriarch import-settings`: convert BACKUP_* environment variables into Kubernetes resources.

This migrates applications that configured their own backups with these variables. An unset variable keeps the default
that it had in those applications.
"""

from __future__ import annotations

import base64
import os
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from matriarch.cli.options import Namespace
from matriarch.cli.terminal import note, show
from matriarch.common.errors import Refused

if TYPE_CHECKING:
    from matriarch.kube.client import Kube

Object = dict[str, Any]

_BOOLEANS = {"true": True, "1": True, "yes": True, "on": True, "false": False, "0": False, "no": False, "off": False}
_KNOWN = {
    f"BACKUP_{name}"
    for name in (
        "SCHEDULE", "RETENTION_DAYS", "COMPRESSION", "ENCRYPTION", "ENCRYPTION_KEY", "LOCAL", "S3_BUCKET", "S3_REGION",
        "S3_ACCESS_KEY", "S3_SECRET_KEY", "GCS_BUCKET", "GCS_PROJECT_ID", "GCS_KEY_FILE",
    )
}  # fmt: skip


def import_settings(
    name: Annotated[str, typer.Argument(help="The DatabaseCluster to back up.")],
    volume: Annotated[str, typer.Option("--volume", help="Volume size for BACKUP_LOCAL.")] = "50Gi",
    printed: Annotated[bool, typer.Option("--print", help="Print the manifests instead of applying them.")] = False,
    namespace: Namespace = None,
) -> None:
    """Configure a cluster's backups from BACKUP_* variables.

    Creates the stores, schedules and Secrets that the environment variables describe.
    """
    from matriarch.cli.kubernetes.cluster import call, get_cluster

    made = resources(name, os.environ, volume=volume, read=Path.read_text, say=note)
    if printed:
        _print(made, namespace)
        return

    async def apply(kube: Kube, here: str) -> None:
        await get_cluster(kube, here, name)
        await _refuse_key_change(kube, here, made)
        for obj in made:
            obj["metadata"]["namespace"] = here
            # Server-side apply leaves the cluster's other stores and fields to their own managers.
            await kube.apply(obj, manager="matriarch-import")

    call(apply, namespace)
    for obj in made:
        show(f"{obj['kind']} {obj['metadata']['name']}")


async def _refuse_key_change(kube: Kube, namespace: str, made: list[Object]) -> None:
    """Raise Refused if a Secret already holds a different key, which existing backups need."""
    from matriarch.resources.store_secrets import KEY

    for obj in made:
        if obj["kind"] != "Secret" or KEY not in obj["stringData"]:
            continue
        name = obj["metadata"]["name"]
        there = ((await kube.get("Secret", namespace, name)) or {}).get("data", {}).get(KEY)
        given = obj["stringData"][KEY].encode()
        if there is not None and _key_id(base64.b64decode(there), name) != _key_id(given, name):
            raise Refused(
                f"Nothing was changed: the key in Secret {name} differs from BACKUP_ENCRYPTION_KEY, and "
                "existing backups need it. Use `matriarch keys rotate` to change their key.",
                reason="KeyThere",
            )


def _key_id(text: bytes, name: str) -> str:
    from matriarch.repository.crypto.keys import Kek

    return Kek.parse(text, origin=f"Secret {name}").id


def _print(made: list[Object], namespace: str | None) -> None:
    import yaml

    if sys.stdout.isatty() and any(obj["kind"] == "Secret" for obj in made):
        raise Refused(
            "The output contains Secrets and is not printed to a terminal. Redirect it to a file.", reason="Secret"
        )
    for obj in made:
        if namespace is not None:
            obj["metadata"]["namespace"] = namespace
        if obj["kind"] == "DatabaseCluster":
            show("---\n# A partial DatabaseCluster. Merge it into your own.")
        else:
            show("---")
        show(yaml.safe_dump(obj, sort_keys=False).rstrip())


def resources(
    cluster: str,
    variables: Mapping[str, str],
    *,
    volume: str,
    read: Callable[[Path], str],
    say: Callable[[str], None],
) -> list[Object]:
    """Build the Secrets, a DatabaseCluster with only `spec.backup`, and one BackupSchedule per store.

    `say` receives a note for each ignored variable or assumed setting. Raises Refused, naming the variable that is
    invalid or needs another one.
    """
    given = {k: v.strip() for k, v in variables.items() if k.startswith("BACKUP_") and v.strip()}
    if unknown := sorted(given.keys() - _KNOWN):
        raise Refused(
            f"Unknown settings: {', '.join(unknown)}. The supported settings are {', '.join(sorted(_KNOWN))}.",
            reason="Unknown",
        )
    days = given.get("BACKUP_RETENTION_DAYS", "30")
    if not days.isdecimal() or not 1 <= int(days) <= 36_500:
        raise Refused(
            f"BACKUP_RETENTION_DAYS must be a number of days from 1 to 36500, not {days!r}.", reason="BadValue"
        )
    made: list[Object] = []
    stores = [*_s3(cluster, given, made, say), *_gcs(cluster, given, made, read, say)]
    if _parse_bool(given, "BACKUP_LOCAL"):
        stores.append({"name": "local", "local": {"size": volume}})
    if not stores:
        raise Refused("No backup store is configured: BACKUP_LOCAL is off and no bucket is set.", reason="NoStore")
    backup: Object = {"stores": stores}
    if (encryption := _encryption(cluster, given, made)) is not None:
        backup["encryption"] = encryption
    if not _parse_bool(given, "BACKUP_COMPRESSION"):
        backup["compression"] = "none"
    made.append(_object("DatabaseCluster", cluster, spec={"backup": backup}))
    for store in stores:
        spec = {
            "cluster": cluster,
            "store": store["name"],
            "cron": given.get("BACKUP_SCHEDULE", "0 2 * * *"),
            "retention": {"days": int(days)},
        }
        made.append(_object("BackupSchedule", f"{cluster}-{store['name']}", spec=spec))
    return made


def _s3(cluster: str, given: Mapping[str, str], made: list[Object], say: Callable[[str], None]) -> list[Object]:
    bucket = _bucket(given, "BACKUP_S3_BUCKET", "BACKUP_S3_REGION", say)
    if bucket is None:
        return []
    s3: Object = {"bucket": bucket}
    access, key = given.get("BACKUP_S3_ACCESS_KEY"), given.get("BACKUP_S3_SECRET_KEY")
    if access and key:
        secret = f"{cluster}-backup-s3"
        made.append(_object("Secret", secret, stringData={"ACCESS_KEY_ID": access, "SECRET_ACCESS_KEY": key}))
        s3["credentials"] = {"secretName": secret}
    elif access or key:
        raise Refused(
            "Only one of BACKUP_S3_ACCESS_KEY and BACKUP_S3_SECRET_KEY is set. Set both, or neither if the "
            "Pods have an IAM role.",
            reason="BadValue",
        )
    else:
        say(
            "BACKUP_S3_ACCESS_KEY is not set, so the Pods' ServiceAccounts need an IAM role with access to the "
            f"bucket {bucket}."
        )
    if region := given.get("BACKUP_S3_REGION"):
        s3["region"] = region
    return [{"name": "s3", "s3": s3}]


def _gcs(
    cluster: str,
    given: Mapping[str, str],
    made: list[Object],
    read: Callable[[Path], str],
    say: Callable[[str], None],
) -> list[Object]:
    bucket = _bucket(given, "BACKUP_GCS_BUCKET", "BACKUP_GCS_PROJECT_ID", say)
    if bucket is None:
        return []
    gcs: Object = {"bucket": bucket}
    if project := given.get("BACKUP_GCS_PROJECT_ID"):
        gcs["projectId"] = project
    if file := given.get("BACKUP_GCS_KEY_FILE"):
        try:
            content = read(Path(file))
        except (OSError, ValueError) as error:
            raise Refused(f"Cannot read BACKUP_GCS_KEY_FILE: {error}", reason="BadValue") from None
        secret = f"{cluster}-backup-gcs"
        made.append(_object("Secret", secret, stringData={"key.json": content}))
        gcs["credentials"] = {"secretName": secret}
    return [{"name": "gcs", "gcs": gcs}]


def _encryption(cluster: str, given: Mapping[str, str], made: list[Object]) -> Object | None:
    """Return the encryption settings, or None for the default: encryption with a generated key."""
    from matriarch.repository.crypto.keys import ENVIRONMENT, Kek

    key = given.get(ENVIRONMENT)
    if not _parse_bool(given, "BACKUP_ENCRYPTION"):
        if key:
            raise Refused(f"BACKUP_ENCRYPTION is off, but {ENVIRONMENT} is set. Unset one of them.", reason="BadValue")
        return {"disabled": "i-accept-plaintext-backups"}
    if not key:
        return None
    Kek.parse(key.encode(), origin=ENVIRONMENT)
    secret = f"{cluster}-backup-encryption"
    made.append(_object("Secret", secret, stringData={"key": key}))
    return {"keySecret": {"name": secret}}


def _bucket(given: Mapping[str, str], name: str, place: str, say: Callable[[str], None]) -> str | None:
    """Return the bucket name in the variable `name`, or None if it is unset.

    Credentials without a bucket are rejected, because the user evidently wants backups there. The region or project
    variable `place` is ignored instead, because it is often set for everything in that cloud.
    """
    if name not in given:
        alone = sorted(k for k in given if k.startswith(name.removesuffix("BUCKET")))
        if keys := [k for k in alone if k != place]:
            raise Refused(f"{keys[0]} is set, but {name} is not. Set it to the bucket's name.", reason="BadValue")
        if alone:
            say(f"{place} is ignored: {name} is not set, so no backups are stored there.")
    return given.get(name)


def _parse_bool(given: Mapping[str, str], name: str) -> bool:
    value = given.get(name, "true")
    if value.lower() not in _BOOLEANS:
        raise Refused(f"{name} must be true or false, not {value!r}.", reason="BadValue")
    return _BOOLEANS[value.lower()]


def _object(kind: str, name: str, **content: Any) -> Object:
    version = "v1" if kind == "Secret" else "matriarch.dev/v1alpha1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **content}
