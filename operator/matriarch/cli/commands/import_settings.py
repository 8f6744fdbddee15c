"""`matriarch import-settings`: read BACKUP_* and REPLICATION_* settings, then print or apply the resources.

This migrates applications that configured their own backups and replication. The translation is in
`cli/settings_import`.
"""

from __future__ import annotations

import base64
import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from matriarch.cli.options import Namespace
from matriarch.cli.settings_import.manifests import Object
from matriarch.cli.terminal import show, usage
from matriarch.common.console import note, printable
from matriarch.common.errors import Refused
from matriarch.settings.project import PROJECT_FILE, Project, read_file
from matriarch.settings.variables import PREFIXES, Notes, Settings, bad_value, quoted

if TYPE_CHECKING:
    from matriarch.cli.settings_import.translation import Translation
    from matriarch.kube.client import Kube

GCS_KEY_PLACEHOLDER = "REPLACE WITH THE CONTENT OF THE SERVICE ACCOUNT KEY FILE"
HIDDEN = "<hidden>"
_CLUSTER_NAME = re.compile(r"[a-z]([-a-z0-9]{0,38}[a-z0-9])?")
_QUANTITY = re.compile(r"\+?[\d.]+([KMGTPE]i|[kMGTPE]|[eE]\+?\d+)?")


def import_settings(
    name: Annotated[str, typer.Argument(help="The DatabaseCluster to configure.")],
    env_file: Annotated[
        list[Path] | None,
        typer.Option("--env-file", help="A .env file to read instead of the environment. Repeatable; the last wins."),
    ] = None,
    volume: Annotated[str, typer.Option("--volume", help="Volume size for BACKUP_LOCAL.")] = "50Gi",
    printed: Annotated[bool, typer.Option("--dry-run", help="Print the manifests instead of applying them.")] = False,
    storage: Annotated[
        str | None,
        typer.Option("--storage", help="With --dry-run: print a complete new cluster with this volume size."),
    ] = None,
    show_secrets: Annotated[
        bool, typer.Option("--show-secrets", help="With --dry-run: show the Secrets' values on a terminal.")
    ] = False,
    namespace: Namespace = None,
) -> None:
    """Configure a cluster from BACKUP_* and REPLICATION_* settings.

    Creates the stores, schedules and Secrets that a .env file or the environment describes, and sets up replication.
    A bucket also gets continuous protection, unless BACKUP_CONTINUOUS is false.
    """
    from matriarch.cli.settings_import.translation import translate
    from matriarch.decide.backup.encryption import uses_default_key

    if not _CLUSTER_NAME.fullmatch(name):
        usage("NAME must have at most 40 characters of a-z, 0-9 and -, and start with a letter.")
    if storage is not None and not printed:
        usage("--storage needs --dry-run. Apply the printed manifests to create the cluster.")
    for option, size in (("--volume", volume), ("--storage", storage)):
        if size is not None and not _QUANTITY.fullmatch(size):
            usage(f"{option} must be a size such as 50Gi, not {size}.")
    files = env_file or []
    variables = _read_variables(files)
    if not files and (project := Project.find()).is_initialized:
        files = [project.root / PROJECT_FILE]
        variables = project.values(project.names(PREFIXES))
    gcs_key = _read_gcs_key(variables, files, required=not printed)
    translation = translate(name, variables, from_files=bool(files), volume=volume, gcs_key=gcs_key)
    if printed:
        translation = translation.protected(translation.replication)
        _print(translation, namespace, storage, hide_secrets=sys.stdout.isatty() and not show_secrets)
        if translation.backup is not None and uses_default_key(translation.backup.spec):
            _ask_for_key(translation, namespace)
    else:
        translation = _apply(translation, namespace)
    _report(translation.notes)
    if translation.rpo is not None:
        note(f"data loss after a failure (RPO): {printable(translation.rpo)}")


def _read_variables(files: list[Path]) -> Mapping[str, str]:
    from matriarch.settings.env_file import parse_env_files

    if not files:
        return os.environ
    contents = []
    for path in files:
        try:
            contents.append((str(path), read_file(path)))
        except OSError as error:
            usage(f"Cannot read {path}: {error.strerror}. Check the path after --env-file.")
    variables, warnings = parse_env_files(contents, os.environ)
    if ignored := [name for name, value in Settings(os.environ).given.items() if variables.get(name) != value]:
        warnings.append(f"With --env-file, the environment is ignored, including {', '.join(sorted(ignored))}.")
    _report(Notes(warnings=warnings))
    return variables


def _read_gcs_key(variables: Mapping[str, str], files: list[Path], *, required: bool) -> str | None:
    """Read BACKUP_GCS_KEY_FILE, relative to the working directory or to a .env file."""
    if not (name := variables.get("BACKUP_GCS_KEY_FILE", "").strip()):
        return None
    causes = []
    for folder in (Path(), *(file.parent for file in reversed(files))):
        try:
            return read_file(folder / Path(name).expanduser()).decode("utf-8-sig")
        except OSError as error:
            causes.append(error.strerror)
        except (ValueError, RuntimeError):
            causes.append("not a path to UTF-8 text")
    problem = f"Cannot read BACKUP_GCS_KEY_FILE, {quoted(name)}: {causes[0]}."
    if required:
        raise bad_value(f"{problem} Correct the path, or use --dry-run to get a placeholder.")
    _report(Notes(warnings=[f"{problem} Replace the placeholder in its Secret before you apply it."]))
    return GCS_KEY_PLACEHOLDER


def _ask_for_key(translation: Translation, namespace: str | None) -> None:
    from matriarch.decide.backup.encryption import default_secret_name, key_command

    command = key_command(default_secret_name(translation.cluster), namespace=namespace)
    translation.notes.warnings.append(
        "The cluster waits for the key of its bucket, because the operator generates none. Create one, and keep its "
        f"file outside Kubernetes: {command}"
    )


def _report(notes: Notes) -> None:
    for label, lines in (
        ("default", notes.defaulted),
        ("not translated", notes.untranslated),
        ("warning", notes.warnings),
    ):
        for line in lines:
            note(f"{label}: {printable(line)}")


def _print(translation: Translation, namespace: str | None, storage: str | None, *, hide_secrets: bool) -> None:
    import yaml

    new_cluster = {} if storage is None else {"version": "17", "instances": 3, "storage": {"size": storage}}
    if new_cluster and "instances" not in translation.replication:
        translation.notes.defaulted.append("The new cluster has 3 instances.")
    for obj in translation.manifests(new_cluster | translation.replication):
        if namespace is not None:
            obj["metadata"]["namespace"] = namespace
        show("---")
        if obj["kind"] == "DatabaseCluster" and not new_cluster:
            show("# A partial DatabaseCluster. Merge it into your own, or add --storage SIZE for a complete one.")
            if "walArchive" in obj["spec"].get("backup", {}):
                show("# For SQLite, replace walArchive and the physical schedule by `shipping: {method: pages}`.")
        if obj["kind"] == "Secret" and hide_secrets:
            show("# The values are hidden. Redirect the output to a file, or add --show-secrets.")
            obj["stringData"] = dict.fromkeys(obj["stringData"], HIDDEN)
        show(yaml.safe_dump(obj, sort_keys=False).rstrip())


def _apply(translation: Translation, namespace: str | None) -> Translation:
    """Return the translation as it was fitted to the cluster."""
    from matriarch.cli.kubernetes.cluster import call, get_cluster
    from matriarch.cli.recover.diagnose import read_cluster
    from matriarch.cli.settings_import.replication import fit_to_cluster
    from matriarch.decide.backup.encryption import default_secret_name, uses_default_key

    async def apply(kube: Kube, current_namespace: str) -> tuple[Translation, list[Object]]:
        cluster = await get_cluster(kube, current_namespace, translation.cluster)
        replication, left_out = fit_to_cluster(translation.replication, cluster["spec"])
        translation.notes.untranslated += left_out
        intervals = {**cluster["spec"].get("replication", {}), **replication.get("replication", {})}
        spec = {**cluster["spec"], "replication": intervals}
        fitted = translation.protected(spec, read_cluster(cluster).archive_store)
        manifests = fitted.manifests({})
        await _refuse_key_change(kube, current_namespace, manifests)
        if replication:
            # With server-side apply, a later import without REPLICATION_* would remove these fields.
            await kube.patch("DatabaseCluster", current_namespace, translation.cluster, {"spec": replication})
        for obj in manifests:
            obj["metadata"]["namespace"] = current_namespace
            # Server-side apply leaves the cluster's other stores and fields to their own managers.
            await kube.apply(obj, manager="matriarch-import")
        applied = await get_cluster(kube, current_namespace, translation.cluster)
        secret = await kube.get("Secret", current_namespace, default_secret_name(translation.cluster))
        if secret is None and uses_default_key(applied["spec"].get("backup", {})):
            _ask_for_key(fitted, current_namespace)
        return fitted, fitted.manifests(replication)

    applied, objects = call(apply, namespace)
    for obj in objects:
        show(f"{obj['kind']} {obj['metadata']['name']}")
    return applied


async def _refuse_key_change(kube: Kube, namespace: str, manifests: list[Object]) -> None:
    """Raise Refused if a Secret already holds a different key, which existing backups need."""
    from matriarch.repository.crypto.keys import Kek
    from matriarch.resources.store_secrets import KEY

    for obj in manifests:
        if obj["kind"] != "Secret" or KEY not in obj["stringData"]:
            continue
        name = obj["metadata"]["name"]
        secret = await kube.get("Secret", namespace, name) or {}
        stored = secret.get("data", {}).get(KEY)
        if stored is None:
            continue
        old = base64.b64decode(stored)
        new = obj["stringData"][KEY].encode()
        if Kek.parse(old, origin=f"Secret {name}").id != Kek.parse(new, origin=f"Secret {name}").id:
            raise Refused(
                f"Nothing was changed: the key in Secret {name} differs from BACKUP_ENCRYPTION_KEY, and "
                "existing backups need it. Use `matriarch keys rotate` to change their key.",
                reason="KeyThere",
            )
