"""Translate BACKUP_* variables into stores, Secrets and schedules. Pure.

An unset variable keeps the default that it had in the applications that use these variables.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from matriarch.cli.settings_import.settings import Object, Settings, bad_value, manifest, quoted
from matriarch.common.errors import Refused
from matriarch.repository.crypto import passphrase
from matriarch.repository.crypto.key_text import KEY_BYTES
from matriarch.repository.crypto.keys import ENVIRONMENT, Kek, key_warning

NAMES = frozenset(
    f"BACKUP_{name}"
    for name in (
        "SCHEDULE", "RETENTION_DAYS", "COMPRESSION", "ENCRYPTION", "ENCRYPTION_KEY", "LOCAL", "S3_BUCKET", "S3_REGION",
        "S3_ACCESS_KEY", "S3_SECRET_KEY", "GCS_BUCKET", "GCS_PROJECT_ID", "GCS_KEY_FILE",
    )
)  # fmt: skip

# The CLI does not depend on the API's models. A test compares this with `api.backup.rules`.
CRON_FORM = r"^[0-9*,/-]+[ \t]+[0-9*,/-]+[ \t]+[0-9*,/LWlw-]+[ \t]+[0-9A-Za-z*,/-]+[ \t]+[0-9A-Za-z*,/#-]+$"
_CRON_LIMITS = (59, 23, 31, 12, 7)
_CRON_MACROS = {
    "@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class BackupResources:
    secrets: list[Object]
    spec: Object  # the cluster's `spec.backup`
    schedules: list[Object]


def translate_backup(cluster: str, settings: Settings, *, volume: str, gcs_key: str | None) -> BackupResources:
    """Build the resources, with one schedule per store. `gcs_key` is the content of BACKUP_GCS_KEY_FILE."""
    cron = parse_cron(settings.text("BACKUP_SCHEDULE", "0 2 * * *"))
    days = settings.number("BACKUP_RETENTION_DAYS", 30, 1, 36_500, "days")
    settings.notes.defaulted.append("The schedule's time zone is UTC (spec.timeZone).")
    secrets: list[Object] = []
    stores = [*_s3(cluster, settings, secrets), *_gcs(cluster, settings, secrets, gcs_key)]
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
            spec={"cluster": cluster, "store": store["name"], "cron": cron, "retention": {"days": days}},
        )
        for store in stores
    ]
    return BackupResources(secrets, spec, schedules)


def parse_cron(text: str) -> str:
    fields = _CRON_MACROS.get(text.lower(), text).split()
    if len(fields) == 6 and fields[0].isdecimal():  # node-cron puts the second first.
        fields = fields[1:]
    cron = " ".join(fields)
    if (
        len(cron) > 120
        or not re.fullmatch(CRON_FORM, cron)
        or any(
            int(number) > limit
            for part, limit in zip(fields, _CRON_LIMITS, strict=True)
            for number in re.findall(r"(?<![/\d])\d+", part)
        )
    ):
        raise bad_value(
            "BACKUP_SCHEDULE must be a cron expression (minute, hour, day of the month, month, day of the week), "
            f"such as 0 2 * * *, not {quoted(text)}."
        )
    return cron


def _s3(cluster: str, settings: Settings, secrets: list[Object]) -> list[Object]:
    bucket = _bucket(settings, "BACKUP_S3_BUCKET", "BACKUP_S3_REGION", r"[a-z0-9][-.a-z0-9]{1,61}[a-z0-9]")
    if bucket is None:
        return []
    s3: Object = {"bucket": bucket}
    access, key = settings.given.get("BACKUP_S3_ACCESS_KEY"), settings.given.get("BACKUP_S3_SECRET_KEY")
    if access and key:
        secret = f"{cluster}-backup-s3"
        secrets.append(manifest("Secret", secret, stringData={"ACCESS_KEY_ID": access, "SECRET_ACCESS_KEY": key}))
        s3["credentials"] = {"secretName": secret}
    elif access or key:
        raise bad_value(
            "Only one of BACKUP_S3_ACCESS_KEY and BACKUP_S3_SECRET_KEY is set. Set both, or neither if the "
            "Pods have an IAM role."
        )
    else:
        settings.notes.warnings.append(
            "BACKUP_S3_ACCESS_KEY is not set, so the Pods' ServiceAccounts need an IAM role with access to the "
            f"bucket {bucket}."
        )
    if region := settings.matching("BACKUP_S3_REGION", r"\S{1,64}", "a region, such as eu-central-1"):
        s3["region"] = region
    else:
        settings.notes.defaulted.append("BACKUP_S3_REGION=us-east-1")
    return [{"name": "s3", "s3": s3}]


def _gcs(cluster: str, settings: Settings, secrets: list[Object], key: str | None) -> list[Object]:
    bucket = _bucket(settings, "BACKUP_GCS_BUCKET", "BACKUP_GCS_PROJECT_ID", r"[a-z0-9][-_.a-z0-9]{1,220}[a-z0-9]")
    if bucket is None:
        return []
    gcs: Object = {"bucket": bucket}
    if project := settings.matching("BACKUP_GCS_PROJECT_ID", r"[a-z]([-a-z0-9.:]{0,62}[a-z0-9])?", "a project ID"):
        gcs["projectId"] = project
    if key is not None:
        secret = f"{cluster}-backup-gcs"
        secrets.append(manifest("Secret", secret, stringData={"key.json": key}))
        gcs["credentials"] = {"secretName": secret}
    else:
        settings.notes.defaulted.append("BACKUP_GCS_KEY_FILE is not set, so the Pods use their workload identity.")
    return [{"name": "gcs", "gcs": gcs}]


def _bucket(settings: Settings, name: str, location: str, pattern: str) -> str | None:
    """Return the bucket name in the variable `name`, or None if it is unset.

    Credentials without a bucket are rejected, because the user evidently wants backups there. The region or project
    variable `location` is ignored instead, because it is often set for everything in that cloud.
    """
    if name not in settings.given:
        related = [other for other in settings.names(name.removesuffix("BUCKET")) if other in NAMES]
        if credentials := [other for other in related if other != location]:
            raise bad_value(f"{credentials[0]} is set, but {name} is not. Set it to the bucket's name.")
        if related:
            settings.notes.untranslated.append(
                f"{location} is ignored: {name} is not set, so no backups are stored there."
            )
    return settings.matching(name, pattern, "a bucket name in lower case, without a scheme or path")


def _encryption(cluster: str, settings: Settings, secrets: list[Object]) -> Object | None:
    """Return the encryption settings, or None for the default: encryption with a generated key."""
    text = settings.given.get(ENVIRONMENT)
    if not settings.is_on("BACKUP_ENCRYPTION"):
        if text:
            raise bad_value(f"BACKUP_ENCRYPTION is off, but {ENVIRONMENT} is set. Unset one of them.")
        return {"disabled": "i-accept-plaintext-backups"}
    if not text:
        settings.notes.defaulted.append(
            f"{ENVIRONMENT} is not set, so the operator generates a key in Secret {cluster}-backup-key. Keep a copy."
        )
        return None
    if _is_free_text(text):
        text = passphrase.PREFIX + text
        if len(_encode(text)) == KEY_BYTES:  # This length would make it a raw key.
            text += "\n"
        settings.notes.warnings.append(
            f"{ENVIRONMENT} is not a 32-byte key, so it becomes a passphrase. To use it outside the cluster, write "
            f"`{passphrase.PREFIX}` before it."
        )
    if warning := key_warning(Kek.parse(_encode(text), origin=ENVIRONMENT)):
        settings.notes.warnings.append(f"{ENVIRONMENT}: {warning}")
    secret = f"{cluster}-backup-encryption"
    secrets.append(manifest("Secret", secret, stringData={"key": text}))
    return {"keySecret": {"name": secret}}


def _is_free_text(text: str) -> bool:
    try:
        Kek.parse(_encode(text), origin=ENVIRONMENT)
    except Refused:
        return not text.startswith((passphrase.PREFIX, "x25519-public:", "x25519-private:"))
    return False


def _encode(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
