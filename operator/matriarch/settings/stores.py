"""Choose the stores and keys of a command that works without Kubernetes, and name the settings that it does not use."""

from __future__ import annotations

import contextlib
import difflib
import functools
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from matriarch.common.console import warn
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.store_kinds import BUCKET_KINDS
from matriarch.repository.crypto.keys import ENVIRONMENT, Kek
from matriarch.repository.spec import AzureStore, GcsStore, LocalStore, S3Store, StoreSpec
from matriarch.repository.stores import azure_credentials
from matriarch.repository.stores.credentials import in_memory
from matriarch.settings import backup
from matriarch.settings.home import HOME_SETTING, KEY, PRIVATE_FOLDER
from matriarch.settings.project import PROJECT_NAMES, Project, read_file
from matriarch.settings.store_syntax import clean_endpoint
from matriarch.settings.store_url import parse_store
from matriarch.settings.variables import Settings, bad_value, quoted

NO_STORE = "No store is given. Run `matriarch init` in your project, or add --store."
BUCKET_PREFIXES = tuple(f"BACKUP_{kind.upper()}_" for kind in BUCKET_KINDS)
STORE_PREFIXES = (*BUCKET_PREFIXES, "BACKUP_STORE", "BACKUP_LOCAL")
KEY_NAMES = (ENVIRONMENT, "BACKUP_KEY_FILE")
_KNOWN = backup.NAMES | backup.LOCAL_NAMES | PROJECT_NAMES
_CLOUD_LOGINS = ("AWS_ACCESS_KEY_ID", "AWS_PROFILE", "GOOGLE_APPLICATION_CREDENTIALS", *azure_credentials.VARIABLES)


def choose_stores(project: Project, flag: str | None, endpoint: str | None) -> tuple[StoreSpec, ...]:
    """Return the store of --store, or else all configured ones, directories first. Raises Refused if there is none."""
    if flag is not None:
        try:
            spec = parse_store(flag, endpoint)
        except Refused as error:
            raise Refused(f"--store: {error}", reason=error.reason) from None
        if spec.local is None and (project.is_initialized or not any(map(os.environ.get, _CLOUD_LOGINS))):
            with contextlib.suppress(Refused):  # Settings for other stores must not stop this command.
                spec = _with_access(spec, configured_buckets(project.beside_flags(), endpoint))
        if spec.s3 is not None and spec.s3.as_of and os.environ.get("AWS_ACCESS_KEY_ID"):
            # Old versions have a reader of their own, so that the project's keys need no access to them.
            spec = StoreSpec(s3=replace(spec.s3, credentials=""))
        return (spec,)
    if not project.has_store:
        raise Refused(NO_STORE, reason="Usage")
    buckets = configured_buckets(project, endpoint)
    stores = [_with_access(spec, buckets) for spec in _listed_stores(project, endpoint)]
    wants_local = (not stores or project.lookup("BACKUP_LOCAL")) and is_on(project, "BACKUP_LOCAL")
    if wants_local and not any(store.local for store in stores):
        stores += map(_directory, project.local_stores)
    stores += [bucket for bucket in buckets if _bucket_of(bucket) not in map(_bucket_of, stores)]
    if not stores:
        raise Refused("No backup store is configured: BACKUP_LOCAL is off and no bucket is set.", reason="NoStore")
    return tuple(sorted(dict.fromkeys(stores), key=lambda store: store.local is None))


def address(spec: StoreSpec) -> str:
    """Return the store as --store takes it."""
    if spec.bucket is not None:
        return spec.bucket.url
    assert spec.local is not None
    return spec.local.path


def is_only_default(project: Project, specs: Sequence[StoreSpec]) -> bool:
    """Return whether the backups go only to the default store."""
    return not project.lookup("BACKUP_STORE") and list(specs) == list(map(_directory, project.local_stores))


def _directory(path: Path) -> StoreSpec:
    return StoreSpec(local=LocalStore(path=str(path)))


def _listed_stores(project: Project, endpoint: str | None) -> list[StoreSpec]:
    if (setting := project.lookup("BACKUP_STORE")) is None:
        return []
    stores = []
    for text in filter(None, map(str.strip, setting.value.split(","))):
        try:
            spec = parse_store(text, _s3_endpoint(project, endpoint) if text.startswith("s3:") else endpoint)
        except Refused as error:
            raise bad_value(f"{setting.name}: {error}") from None
        is_path = spec.local is not None and not text.startswith("file:/")
        stores.append(_directory(project.path(setting, text.removeprefix("file:"))) if is_path else spec)
    return stores


def _s3_endpoint(project: Project, flag: str | None) -> str | None:
    setting = project.get("BACKUP_S3_ENDPOINT") or project.get("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL")
    return clean_endpoint(flag or setting)


def configured_buckets(project: Project, endpoint: str | None) -> list[StoreSpec]:
    """Return the stores of BACKUP_S3_*, BACKUP_GCS_* and BACKUP_AZURE_*. Raises Refused."""
    stores = []
    for spec, secrets in _bucket_secrets(project, endpoint).items():
        source = functools.partial(_present_secrets, project, endpoint, spec)
        stores.append(_with_credentials(spec, in_memory(secrets, source) if secrets else ""))
    return stores


def _present_secrets(project: Project, endpoint: str | None, spec: StoreSpec) -> dict[str, str] | None:
    """Return None unless the settings still name this bucket, because another server must not get the secrets."""
    with contextlib.suppress(Refused):
        return _bucket_secrets(replace(project), endpoint).get(spec) or None  # A copy reads the files again.
    return None


def _with_credentials(spec: StoreSpec, credentials: str) -> StoreSpec:
    assert spec.bucket is not None
    bucket: Any = replace(spec.bucket, credentials=credentials)
    return StoreSpec(**{bucket.kind: bucket})


def _bucket_secrets(project: Project, endpoint: str | None) -> dict[StoreSpec, dict[str, str]]:
    """Return each configured bucket with its secrets, by the names of their files. Raises Refused."""
    settings = Settings(project.values(_KNOWN.intersection(project.names(BUCKET_PREFIXES))))
    if project.lookup("BACKUP_S3_ACCESS_KEY") and not project.lookup("BACKUP_S3_BUCKET"):
        raise bad_value(
            "BACKUP_S3_ACCESS_KEY is set, but BACKUP_S3_BUCKET is not. Set it to back up to that bucket. To only read "
            "a bucket with --store, remove the BACKUP_S3_ settings, and export AWS_ACCESS_KEY_ID and "
            "AWS_SECRET_ACCESS_KEY."
        )
    buckets = {}
    if s3 := backup.read_s3(settings):
        spec = StoreSpec(s3=S3Store(bucket=s3.bucket, region=s3.region, endpoint=_s3_endpoint(project, endpoint)))
        buckets[spec] = {"access-key": s3.keys[0], "secret-key": s3.keys[1]} if s3.keys else {}
    if gcs := backup.read_gcs(settings):
        url = clean_endpoint(endpoint or project.get("STORAGE_EMULATOR_HOST"))
        spec = StoreSpec(gcs=GcsStore(bucket=gcs.bucket, project=gcs.project, endpoint=url))
        buckets[spec] = _gcs_secrets(project)
    if azure := backup.read_azure(settings):
        url = endpoint or azure.endpoint or project.get("AZURE_STORAGE_SERVICE_ENDPOINT")
        spec = StoreSpec(azure=AzureStore(account=azure.account, container=azure.container, endpoint=url))
        buckets[spec] = {azure_credentials.CREDENTIAL_FILE: azure.credential} if azure.credential else {}
    return buckets


def _gcs_secrets(project: Project) -> dict[str, str]:
    if (setting := project.lookup("BACKUP_GCS_KEY_FILE")) is None:
        return {}
    try:
        return {"key.json": read_file(project.path(setting)).decode("utf-8-sig", "replace")}
    except OSError as error:
        message = f"Cannot read {setting.name}, {quoted(setting.value)}: {error.strerror}. Correct the path."
        raise bad_value(message) from None


def _bucket_of(spec: StoreSpec) -> tuple[str, str] | None:
    return None if spec.bucket is None else (spec.bucket.kind, spec.bucket.name)


def _with_access(spec: StoreSpec, buckets: Sequence[StoreSpec]) -> StoreSpec:
    """Give an address inside a configured bucket the endpoint and the credentials of that bucket."""
    bucket = next((candidate for candidate in buckets if _bucket_of(candidate) == _bucket_of(spec)), None)
    if bucket and bucket.s3 and (s3 := spec.s3):
        return StoreSpec(s3=replace(bucket.s3, prefix=s3.prefix, as_of=s3.as_of, encryption=s3.encryption))
    inside = spec.bucket
    return bucket.below(inside.prefix) if bucket and inside else spec


def is_on(project: Project, name: str) -> bool:
    return Settings(project.values([name])).is_on(name)


def read_keys(project: Project, files: Sequence[Path], *, required: bool = True) -> tuple[Kek, ...]:
    """Return the keys of --key-file, followed by an exported one. Without either, return the project's key.

    Unless it is `required`, the project's key file may be missing, as in a fresh clone.
    """
    keys = [Kek.read(path) for path in files]
    setting = Project(project.root, env_files=()).lookup(ENVIRONMENT) if files else project.lookup(*KEY_NAMES)
    if setting is not None and setting.name == ENVIRONMENT:
        if (stored := backup.stored_key(setting.value)) != setting.value:
            _warn_of_passphrase()
        keys.append(backup.parse_key(stored))
    elif not files and (path := key_file(project)) and (required or os.access(path, os.R_OK)):
        keys.append(_read_key_file(project, path))
    if keys and not files and project.is_initialized and generated_key_file(project) is None:
        with contextlib.suppress(Refused):  # It opens the backups from before the user named a key.
            keys.append(Kek.read(project.home.path / KEY))
    return tuple({key.id: key for key in keys}.values())


@functools.cache  # A command reads the keys for each store.
def _warn_of_passphrase() -> None:
    warn(f"{ENVIRONMENT} is not a 32-byte key, so it is used as a passphrase.")


def _read_key_file(project: Project, path: Path) -> Kek:
    try:
        return Kek.read(path)
    except Refused as error:
        if error.reason != Reason.KEY_MISSING or path != generated_key_file(project):
            raise
        advice = f"Run this as the project's user, or set {ENVIRONMENT}. In a fresh clone, run `matriarch init`."
        raise Refused(f"{error} {advice}", reason=error.reason) from None


def key_file(project: Project) -> Path | None:
    """Return the file of the project's key, which may be missing. None if there is no key, or it is in a variable."""
    setting = project.lookup(*KEY_NAMES)
    generated = generated_key_file(project)
    if setting is None:
        is_present = project.is_initialized and generated is not None and os.path.lexists(generated)
        is_expected = project.lookup(HOME_SETTING) is not None and is_on(project, "BACKUP_ENCRYPTION")
        return generated if is_present or is_expected else None
    return generated or (None if setting.name == ENVIRONMENT else project.path(setting))


def generated_key_file(project: Project) -> Path | None:
    """Return where the key that `init` generates is, or None if the user names a key. 0.7 kept it in the work tree."""
    in_work_tree = project.root / PRIVATE_FOLDER / KEY
    setting = project.lookup(*KEY_NAMES)
    if setting is not None and (setting.name == ENVIRONMENT or project.path(setting) != in_work_tree):
        return None
    return in_work_tree if os.path.lexists(in_work_tree) else project.home.path / KEY


def replaced_by(spec: StoreSpec, project: Project) -> list[str]:
    """Return the settings of stores that have no effect if --store is `spec`."""
    bucket = spec.bucket
    used = (f"BACKUP_{bucket.kind.upper()}_",) if bucket and bucket.credentials else ()
    return [name for name in project.names(STORE_PREFIXES) if not name.startswith(used)]


def unused_settings(project: Project, overridden: Sequence[str] = ()) -> list[str]:
    """Describe the settings that have no effect. `overridden` are those that --store replaces."""
    configured = project.names("BACKUP_")
    unused = []
    for name in sorted({*configured, *project.saved_names} - _KNOWN - {backup.SYNC_INTERVAL}):
        similar = difflib.get_close_matches(name.upper(), _KNOWN, n=1, cutoff=0.8)
        hint = f" Did you mean {similar[0]}?" if similar else ""
        unused.append(f"{name} is not a known setting, and is not used.{hint}")
    if replaced := sorted(_KNOWN.intersection(overridden)):
        unused.append(f"Because --store is given, these settings are not used: {', '.join(replaced)}.")
        if "BACKUP_S3_ACCESS_KEY" in replaced:
            unused[-1] += " The keys apply only to the bucket in BACKUP_S3_BUCKET."
    for name, prerequisites in (
        ("BACKUP_S3_REGION", ("BACKUP_S3_BUCKET",)),
        ("BACKUP_S3_ENDPOINT", ("BACKUP_S3_BUCKET", "BACKUP_STORE")),
        ("BACKUP_GCS_PROJECT_ID", ("BACKUP_GCS_BUCKET",)),
        ("BACKUP_AZURE_ACCOUNT", ("BACKUP_AZURE_CONTAINER",)),
    ):
        if name in configured and name not in replaced and not project.lookup(*prerequisites):
            unused.append(f"{name} is not used, because {prerequisites[0]} is not set.")
    if key := project.lookup(*KEY_NAMES):
        other_keys = [name for name in KEY_NAMES if name in configured and name != key.name]
        unused += [f"{name} is not used, because {key.name} is set." for name in other_keys]
    in_local_file = Project(project.root, env_files=(".env.local",)).names("BACKUP_")
    if unread := sorted(_KNOWN.intersection(in_local_file).difference(configured)):
        unused.append(f"These settings in .env.local are not used: {', '.join(unread)}. Move them to .env.")
    if replication := [name for name in project.names("REPLICATION_") if name != backup.SYNC_INTERVAL]:
        unused.append(f"Only `matriarch import-settings` uses {', '.join(replication)}.")
    return unused
