"""Interpret and validate the BACKUP_* variables. Pure. Every function raises Refused for an invalid value.

An unset variable keeps the default that it had in the applications that use these variables.
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import islice, pairwise, takewhile

from matriarch.common.errors import Refused
from matriarch.common.plural import counted
from matriarch.repository.crypto import passphrase
from matriarch.repository.crypto.key_text import KEY_BYTES
from matriarch.repository.crypto.keys import ENVIRONMENT, Kek
from matriarch.repository.spec import Retention
from matriarch.repository.stores import azure_credentials
from matriarch.settings.variables import Settings, bad_value, quoted

NAMES = frozenset(
    {
        "BACKUP_SCHEDULE",
        "BACKUP_RETENTION_DAYS",
        "BACKUP_COMPRESSION",
        "BACKUP_ENCRYPTION",
        "BACKUP_ENCRYPTION_KEY",
        "BACKUP_LOCAL",
        "BACKUP_S3_BUCKET",
        "BACKUP_S3_REGION",
        "BACKUP_S3_ACCESS_KEY",
        "BACKUP_S3_SECRET_KEY",
        "BACKUP_GCS_BUCKET",
        "BACKUP_GCS_PROJECT_ID",
        "BACKUP_GCS_KEY_FILE",
        "BACKUP_AZURE_ACCOUNT",
        "BACKUP_AZURE_CONTAINER",
        "BACKUP_AZURE_KEY",
        "BACKUP_AZURE_SAS_TOKEN",
        "BACKUP_AZURE_CONNECTION_STRING",
    }
)
LOCAL_NAMES = frozenset(
    {
        "BACKUP_STORE",
        "BACKUP_KEY_FILE",
        "BACKUP_S3_ENDPOINT",
        "BACKUP_NOTIFY_URL",
        "BACKUP_NOTIFY_ON",
        "BACKUP_CONTINUOUS",
        "BACKUP_CONTINUOUS_URL",
        "BACKUP_KEEP_WEEKLY",
        "BACKUP_KEEP_MONTHLY",
        "BACKUP_KEEP_YEARLY",
    }
)
"""The settings that Matriarch adds to those of the applications. Most apply only without Kubernetes."""
RETENTION_NAMES = ("BACKUP_RETENTION_DAYS", "BACKUP_KEEP_WEEKLY", "BACKUP_KEEP_MONTHLY", "BACKUP_KEEP_YEARLY")
DEFAULT_SCHEDULE = "0 2 * * *"
SYNC_INTERVAL = "REPLICATION_SYNC_INTERVAL"
_AZURE_CREDENTIALS = ("BACKUP_AZURE_KEY", "BACKUP_AZURE_SAS_TOKEN", "BACKUP_AZURE_CONNECTION_STRING")
STORE_SECRETS = (
    frozenset({"BACKUP_S3_ACCESS_KEY", "BACKUP_S3_SECRET_KEY"}),
    frozenset({"BACKUP_GCS_KEY_FILE"}),
    frozenset(_AZURE_CREDENTIALS),
)
"""The variables with the credentials of each kind of store."""

# The CLI does not depend on the API's models. A test compares this with `api.backup.rules`.
CRON_FORM = r"^[0-9*,/-]+[ \t]+[0-9*,/-]+[ \t]+[0-9*,/LWlw-]+[ \t]+[0-9A-Za-z*,/-]+[ \t]+[0-9A-Za-z*,/#-]+$"
_MAX_CRON_LENGTH = 120
_COMPARED_RUNS = 11_000  # more than a week of runs at every minute
_CRON_LIMITS = (59, 23, 31, 12, 7)  # minute, hour, day of the month, month, day of the week
_CRON_VALUE = re.compile(r"(?<![/\d])\d+")  # a number that is not a step, as in */15
_CRON_MACROS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


@dataclass(frozen=True, slots=True)
class S3Settings:
    bucket: str
    region: str | None
    keys: tuple[str, str] | None = field(repr=False)  # the access key ID and the secret key


@dataclass(frozen=True, slots=True)
class GcsSettings:
    bucket: str
    project: str | None


@dataclass(frozen=True, slots=True)
class AzureSettings:
    account: str
    container: str
    endpoint: str | None
    credential: str | None = field(repr=False)


def read_retention(settings: Settings) -> Retention:
    """Return a project's policy. Every time within its days stays restorable. The limits are a BackupSchedule's."""

    def calendar_rule(name: str, most: int, unit: str) -> int | None:
        return (settings.number(name, 0, 0, most, unit) or None) if name in settings.given else None

    days = settings.number("BACKUP_RETENTION_DAYS", 30, 1, 36_500, "days")
    return Retention(
        days=days,
        window_days=days,
        weekly=calendar_rule("BACKUP_KEEP_WEEKLY", 1040, "weeks"),
        monthly=calendar_rule("BACKUP_KEEP_MONTHLY", 1200, "months"),
        yearly=calendar_rule("BACKUP_KEEP_YEARLY", 100, "years"),
    )


def sync_interval_milliseconds(settings: Settings) -> int:
    return settings.number(SYNC_INTERVAL, default=30_000, least=1000, most=3_600_000, unit="milliseconds")


def parse_cron(text: str) -> str:
    fields = _CRON_MACROS.get(text.lower(), text).split()
    if len(fields) == 6 and fields[0].isdecimal():  # node-cron puts the second first.
        fields = fields[1:]
    cron = " ".join(fields)
    if len(cron) > _MAX_CRON_LENGTH or not re.fullmatch(CRON_FORM, cron) or _exceeds_cron_limits(fields):
        raise bad_value(
            "BACKUP_SCHEDULE must be a cron expression (minute, hour, day of the month, month, day of the week), "
            f"such as 0 2 * * *, not {quoted(text)}."
        )
    return cron


def longest_interval(cron: str) -> str:
    """Describe the longest time between two runs of a schedule, such as `24 hours`."""
    from cronsim import CronSim, CronSimError

    try:
        times = islice(CronSim(cron, datetime(2024, 1, 1, tzinfo=UTC)), _COMPARED_RUNS)
        runs = list(takewhile(lambda time: time.year < 2030, times))
    except CronSimError:
        runs = []
    if len(runs) < 2:
        return "an unknown time"
    minutes = round(max(later - earlier for earlier, later in pairwise(runs)).total_seconds() / 60)
    if minutes < 120:
        return counted(minutes, "minute")
    hours = math.ceil(minutes / 60)
    return counted(hours, "hour") if hours <= 48 else counted(math.ceil(hours / 24), "day")


def _exceeds_cron_limits(fields: list[str]) -> bool:
    for text, limit in zip(fields, _CRON_LIMITS, strict=True):
        if any(int(number) > limit for number in _CRON_VALUE.findall(text)):
            return True
    return False


def read_s3(settings: Settings) -> S3Settings | None:
    bucket = _bucket(settings, "BACKUP_S3_BUCKET", "BACKUP_S3_REGION", r"[a-z0-9][-.a-z0-9]{1,61}[a-z0-9]")
    if bucket is None:
        return None
    access_key = settings.given.get("BACKUP_S3_ACCESS_KEY")
    secret_key = settings.given.get("BACKUP_S3_SECRET_KEY")
    if bool(access_key) != bool(secret_key):
        raise bad_value(
            "Only one of BACKUP_S3_ACCESS_KEY and BACKUP_S3_SECRET_KEY is set. Set both, or neither for an IAM role."
        )
    region = settings.matching("BACKUP_S3_REGION", r"\S{1,64}", "a region, such as eu-central-1")
    return S3Settings(bucket, region, (access_key, secret_key) if access_key and secret_key else None)


def read_gcs(settings: Settings) -> GcsSettings | None:
    bucket = _bucket(settings, "BACKUP_GCS_BUCKET", "BACKUP_GCS_PROJECT_ID", r"[a-z0-9][-_.a-z0-9]{1,220}[a-z0-9]")
    if bucket is None:
        return None
    project = settings.matching("BACKUP_GCS_PROJECT_ID", r"[a-z]([-a-z0-9.:]{0,62}[a-z0-9])?", "a project ID")
    return GcsSettings(bucket, project)


def read_azure(settings: Settings) -> AzureSettings | None:
    sources = [name for name in _AZURE_CREDENTIALS if name in settings.given]
    container = settings.matching("BACKUP_AZURE_CONTAINER", azure_credentials.CONTAINER, "a container name")
    if container is None:
        if sources:
            raise bad_value(f"{sources[0]} is set, but BACKUP_AZURE_CONTAINER is not. Set it to the container's name.")
        if "BACKUP_AZURE_ACCOUNT" in settings.given:
            settings.notes.untranslated.append(
                "BACKUP_AZURE_ACCOUNT is ignored: BACKUP_AZURE_CONTAINER is not set, so no backups are stored there."
            )
        return None
    if len(sources) > 1:
        raise bad_value(f"Both {sources[0]} and {sources[1]} are set. Unset one of them.")
    account = settings.matching("BACKUP_AZURE_ACCOUNT", azure_credentials.ACCOUNT, "a storage account name")
    endpoint = None
    if sources:
        try:
            credential = azure_credentials.parse_credential(settings.given[sources[0]], sources[0])
        except Refused as error:
            raise bad_value(str(error)) from None
        account = account or credential.account
        endpoint = credential.endpoint
        if credential.account not in (None, account):
            raise bad_value(f"{sources[0]} is for another account than BACKUP_AZURE_ACCOUNT. Correct one of them.")
    if account is None:
        raise bad_value("BACKUP_AZURE_CONTAINER is set, but BACKUP_AZURE_ACCOUNT is not. Set it to the account's name.")
    return AzureSettings(account, container, endpoint, settings.given[sources[0]] if sources else None)


def _bucket(settings: Settings, name: str, location: str, pattern: str) -> str | None:
    """Return the bucket name in the variable `name`, or None if it is unset.

    Credentials without a bucket are rejected, because the user evidently wants backups there. The region or project
    variable `location` is ignored instead, because it is often set for everything in that cloud.
    """
    if name not in settings.given:
        related = [variable for variable in settings.names(name.removesuffix("BUCKET")) if variable in NAMES]
        if credentials := [variable for variable in related if variable != location]:
            raise bad_value(f"{credentials[0]} is set, but {name} is not. Set it to the bucket's name.")
        if related:
            settings.notes.untranslated.append(
                f"{location} is ignored: {name} is not set, so no backups are stored there."
            )
    return settings.matching(
        name, pattern, "a bucket name in lower case, without a scheme or path, such as acme-backups"
    )


def stored_key(text: str) -> str:
    """Return BACKUP_ENCRYPTION_KEY as a key file would hold it. Text that is not a key becomes a passphrase."""
    try:
        parse_key(text)
    except Refused:
        if text.startswith((passphrase.PREFIX, "x25519-public:", "x25519-private:")):
            raise
        text = passphrase.PREFIX + text.strip()
        if len(text.encode(errors="surrogateescape")) == KEY_BYTES:  # This length would make it a raw key.
            text += "\n"
    return text


def parse_key(text: str) -> Kek:
    return Kek.parse(text.encode(errors="surrogateescape"), origin=ENVIRONMENT)
