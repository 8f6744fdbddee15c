"""Translate BACKUP_* variables into stores, Secrets and schedules. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.cli.settings_import.manifests import Object, manifest
from matriarch.common.errors import Refused
from matriarch.decide.backup.encryption import default_secret_name
from matriarch.repository.crypto import passphrase
from matriarch.repository.crypto.keys import ENVIRONMENT, key_warning
from matriarch.settings import backup
from matriarch.settings.variables import Settings, bad_value


@dataclass(frozen=True, slots=True)
class BackupResources:
    secrets: list[Object]
    spec: Object  # the cluster's `spec.backup`
    schedules: list[Object]
    is_continuous: bool  # whether changes may be stored between the backups, see `protection.py`


def translate_backup(cluster: str, settings: Settings, *, volume: str, gcs_key: str | None) -> BackupResources:
    """Build the resources, with one schedule per store. `gcs_key` is the content of BACKUP_GCS_KEY_FILE."""
    cron = backup.parse_cron(settings.text("BACKUP_SCHEDULE", backup.DEFAULT_SCHEDULE))
    policy = backup.read_retention(settings)
    rules = {"days": policy.days, "weekly": policy.weekly, "monthly": policy.monthly, "yearly": policy.yearly}
    retention = {name: number for name, number in rules.items() if number is not None}
    settings.notes.defaulted.append("The schedule's time zone is UTC (spec.timeZone).")
    secrets: list[Object] = []
    stores = [*_s3(cluster, settings, secrets), *_gcs(cluster, settings, secrets, gcs_key)]
    stores += _azure(cluster, settings, secrets)
    if settings.is_on("BACKUP_LOCAL"):
        stores.append({"name": "local", "local": {"size": volume}})
        settings.notes.defaulted.append(f"The local store is a volume of {volume} (--volume).")
    if not stores:
        raise Refused("No backup store is configured: BACKUP_LOCAL is off and no bucket is set.", reason="NoStore")
    spec: Object = {"stores": stores}
    if (encryption := _encryption(cluster, settings, secrets)) is not None:
        spec["encryption"] = encryption
    if not settings.is_on("BACKUP_COMPRESSION"):
        spec["compression"] = "none"
    schedules = [
        manifest(
            "BackupSchedule",
            f"{cluster}-{store['name']}",
            spec={"cluster": cluster, "store": store["name"], "cron": cron, "retention": dict(retention)},
        )
        for store in stores
    ]
    return BackupResources(secrets, spec, schedules, settings.is_on("BACKUP_CONTINUOUS"))


def _s3(cluster: str, settings: Settings, secrets: list[Object]) -> list[Object]:
    if (found := backup.read_s3(settings)) is None:
        if "BACKUP_S3_ENDPOINT" in settings.given:
            settings.notes.untranslated.append("BACKUP_S3_ENDPOINT is ignored: BACKUP_S3_BUCKET is not set.")
        return []
    s3: Object = {"bucket": found.bucket}
    expected = (
        "a URL such as https://storage.example.com:9000, without a bucket, a path or the keys, which belong in "
        "BACKUP_S3_ACCESS_KEY and BACKUP_S3_SECRET_KEY"
    )
    if endpoint := settings.matching("BACKUP_S3_ENDPOINT", r"https?://[^/?#@\s]+/?", expected):
        s3["endpoint"] = endpoint
    else:
        settings.notes.defaulted.append("BACKUP_S3_ENDPOINT is not set, so the bucket is at Amazon.")
    if found.keys:
        access, key = found.keys
        secret = f"{cluster}-backup-s3"
        secrets.append(manifest("Secret", secret, stringData={"ACCESS_KEY_ID": access, "SECRET_ACCESS_KEY": key}))
        s3["credentials"] = {"secretName": secret}
    else:
        settings.notes.warnings.append(
            "BACKUP_S3_ACCESS_KEY is not set, so the Pods' ServiceAccounts need an IAM role with access to the "
            f"bucket {found.bucket}."
        )
    if found.region:
        s3["region"] = found.region
    else:
        settings.notes.defaulted.append("BACKUP_S3_REGION=us-east-1")
    return [{"name": "s3", "s3": s3}]


def _gcs(cluster: str, settings: Settings, secrets: list[Object], key: str | None) -> list[Object]:
    if (found := backup.read_gcs(settings)) is None:
        return []
    gcs: Object = {"bucket": found.bucket}
    if found.project:
        gcs["projectId"] = found.project
    if key is not None:
        secret = f"{cluster}-backup-gcs"
        secrets.append(manifest("Secret", secret, stringData={"key.json": key}))
        gcs["credentials"] = {"secretName": secret}
    else:
        settings.notes.defaulted.append("BACKUP_GCS_KEY_FILE is not set, so the Pods use their workload identity.")
    return [{"name": "gcs", "gcs": gcs}]


def _azure(cluster: str, settings: Settings, secrets: list[Object]) -> list[Object]:
    if (found := backup.read_azure(settings)) is None:
        return []
    azure: Object = {"account": found.account, "container": found.container}
    if found.endpoint is not None:
        azure["endpoint"] = found.endpoint
    if found.credential:
        secret = f"{cluster}-backup-azure"
        secrets.append(manifest("Secret", secret, stringData={"credential": found.credential}))
        azure["credentials"] = {"secretName": secret}
    else:
        settings.notes.warnings.append("No BACKUP_AZURE_* credential is set, so the Pods need AKS workload identity.")
    return [{"name": "azure", "azure": azure}]


def _encryption(cluster: str, settings: Settings, secrets: list[Object]) -> Object | None:
    """Return the encryption settings, or None for the default: the key in the cluster's own Secret."""
    text = settings.given.get(ENVIRONMENT)
    if not settings.is_on("BACKUP_ENCRYPTION"):
        if text:
            raise bad_value(f"BACKUP_ENCRYPTION is off, but {ENVIRONMENT} is set. Unset one of them.")
        return {"disabled": "i-accept-plaintext-backups"}
    if not text:
        secret = default_secret_name(cluster)
        settings.notes.defaulted.append(f"{ENVIRONMENT} is not set, so the key is that in Secret {secret}.")
        return None
    if (stored := backup.stored_key(text)) != text:
        settings.notes.warnings.append(
            f"{ENVIRONMENT} is not a 32-byte key, so it becomes a passphrase. To use it in a key file, write "
            f"`{passphrase.PREFIX}` before it."
        )
    if warning := key_warning(backup.parse_key(stored)):
        settings.notes.warnings.append(f"{ENVIRONMENT}: {warning}")
    secret = f"{cluster}-backup-encryption"
    secrets.append(manifest("Secret", secret, stringData={"key": stored}))
    return {"keySecret": {"name": secret}}
