"""Audit a cluster's Kubernetes objects: volumes, backups, Secrets, images, failed logins and the network. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from matriarch.decide.cluster.dependants import protection_fault
from matriarch.decide.database.libraries import PRELOADED_FOR, decode_uses, runs_superuser_jobs
from matriarch.decide.objects import annotations_of, status_of
from matriarch.decide.security.facts import Object, SecurityFacts
from matriarch.decide.security.network import network_findings
from matriarch.decide.security.replicators import replicated_keys
from matriarch.reports.audit import Audit
from matriarch.reports.insights import Finding

MAX_PASSWORD_AGE = timedelta(days=365)
MANY_FAILED_LOGINS = 100
_MAX_LISTED_BACKUPS = 5

OBJECT_FINDINGS = frozenset(
    {
        "failed-logins",
        "missing-network-policy",
        "old-password",
        "open-network-policy",
        "outdated-image",
        "pinned-image",
        "replicated-key",
        "superuser-jobs",
        "unchecked-secret-references",
        "unencrypted-backups",
        "unencrypted-shipping",
        "unencrypted-storage",
        "unencrypted-store",
        "unprotected-table",
    }
)
"""The IDs of all findings of this package. They separate these from the database's own in a maintenance report."""

_ALWAYS_ENCRYPTED = {
    "pd.csi.storage.gke.io",
    "kubernetes.io/gce-pd",
    "disk.csi.azure.com",
    "kubernetes.io/azure-disk",
}
# The parameter that requests encryption, by the end of the provisioner's name. Rook adds a prefix to Ceph's.
_ENCRYPTION_PARAMETERS = {
    "ebs.csi.aws.com": "encrypted",
    "ebs.csi.eks.amazonaws.com": "encrypted",
    "kubernetes.io/aws-ebs": "encrypted",
    "driver.longhorn.io": "encrypted",
    "rbd.csi.ceph.com": "encrypted",
    "pxd.portworx.com": "secure",
}


def audit_objects(facts: SecurityFacts) -> Audit:
    notes = list(facts.notes)
    findings = [*_unencrypted_storage(facts, notes), *_unencrypted_backups(facts), *_unprotected_tables(facts)]
    findings += replicated_keys(facts)
    if facts.cluster["spec"].get("engine") == "sqlite":
        notes.append("Not checked: the file mode. Every Pod that mounts the volume can read and change the database.")
        return Audit.of(findings, notes)
    findings += [*_old_passwords(facts), *_failed_logins(facts), *_outdated_image(facts), *_superuser_jobs(facts)]
    if not facts.pods:
        notes.append("Not checked: NetworkPolicies, images and failed logins. No Pod of the cluster could be read.")
    elif facts.network_policies is not None:
        findings += network_findings(facts.cluster["metadata"]["name"], facts.pods, facts.network_policies)
    return Audit.of(findings, notes)


def _unencrypted_storage(facts: SecurityFacts, notes: list[str]) -> Iterator[Finding]:
    for storage_class in facts.storage_classes:
        name = storage_class["metadata"]["name"]
        provisioner = storage_class["provisioner"]
        parameters = {key.lower(): value.lower() for key, value in (storage_class.get("parameters") or {}).items()}
        known_key = next((key for suffix, key in _ENCRYPTION_PARAMETERS.items() if provisioner.endswith(suffix)), None)
        key = known_key or "encrypted"
        if provisioner in _ALWAYS_ENCRYPTED or parameters.get(key) == "true":
            continue
        if known_key is None and key not in parameters:
            notes.append(f"Not checked: encryption of the volumes. StorageClass {name} does not show it.")
            continue
        yield Finding(
            "unencrypted-storage",
            "warning",
            name,
            f"StorageClass {name} does not request encrypted volumes",
            f'Unless your provider encrypts all volumes, restore into a new cluster whose class has {key}: "true".',
            {"provisioner": provisioner},
        )


def _unprotected_tables(facts: SecurityFacts) -> Iterator[Finding]:
    for database in facts.databases:
        if fault := protection_fault(database):
            name = database["metadata"]["name"]
            title = fault.message.rstrip(".")
            fix = "Correct the Database's spec, or deploy the migration that creates what it names."
            yield Finding("unprotected-table", "critical", name, title, fix, {"reason": fault.reason})


def _unencrypted_backups(facts: SecurityFacts) -> Iterator[Finding]:
    settings = facts.cluster["spec"].get("backup") or {}
    cluster = facts.cluster["metadata"]["name"]
    for store in settings.get("stores") or ():
        if (store.get("encryption") or settings.get("encryption") or {}).get("disabled"):
            title = f"New backups of {cluster} in the store {store['name']} are not encrypted"
            fix = "Remove encryption.disabled from spec.backup and from the store, and make a new backup."
            yield Finding("unencrypted-store", "warning", store["name"], title, fix)
    if "unencrypted" in settings.get("shipping", {}) and settings["shipping"].get("method") != "pages":
        title = f"The changes that {cluster} ships with Litestream are not encrypted"
        fix = "Set spec.backup.shipping.method to pages, or encrypt the bucket and restrict access to it."
        yield Finding("unencrypted-shipping", "warning", cluster, title, fix)
    plain = [backup["metadata"]["name"] for backup in facts.backups if status_of(backup).get("encrypted") is False]
    if plain:
        yield Finding(
            "unencrypted-backups",
            "warning",
            cluster,
            f"{cluster} has unencrypted backups",
            "Make an encrypted backup, then remove these with `matriarch delete-backup`.",
            {"count": len(plain), "backups": ", ".join(sorted(plain)[:_MAX_LISTED_BACKUPS])},
        )


def _old_passwords(facts: SecurityFacts) -> Iterator[Finding]:
    for metadata in facts.password_secrets:
        age = facts.now - _last_written(metadata)
        if age > MAX_PASSWORD_AGE:
            yield Finding(
                "old-password",
                "warning",
                metadata["name"],
                f"The password in the Secret {metadata['name']} has not changed for at least {age.days} days",
                "Turn on password rotation, or write a new password to the Secret and restart its clients.",
                {"ageSeconds": int(age.total_seconds())},
            )


def _last_written(metadata: Object) -> datetime:
    """Return the latest time at which the password can have changed. Kubernetes records one time per field manager."""
    times = [
        entry["time"]
        for entry in metadata.get("managedFields") or ()
        if entry.get("time") and "f:password" in (entry.get("fieldsV1") or {}).get("f:data", {})
    ]
    return max(map(datetime.fromisoformat, (metadata["creationTimestamp"], *times)))


def _superuser_jobs(facts: SecurityFacts) -> Iterator[Finding]:
    name = facts.cluster["metadata"]["name"]
    spec = facts.cluster["spec"]
    extensions: set[str] = set()
    for database in facts.databases:
        extensions.update(extension["name"] for extension in database["spec"].get("extensions") or ())
    installed = decode_uses(annotations_of(facts.cluster).get(PRELOADED_FOR))
    extensions |= {use.extension for use in installed}
    default = runs_superuser_jobs(installed, superuser_access=bool(spec.get("superuserAccess")))
    setting = (spec.get("parameters") or {}).get("cron.enable_superuser_jobs", default)
    if "pg_cron" in extensions and str(setting).lower() not in ("off", "false", "no", "0"):
        title = f"A role that can write every row of cron.job in {name} can run SQL as a superuser"
        fix = 'Schedule all jobs as ordinary roles, then set the parameter cron.enable_superuser_jobs to "off".'
        yield Finding("superuser-jobs", "warning", name, title, fix)


def _failed_logins(facts: SecurityFacts) -> Iterator[Finding]:
    for instance, count in sorted(facts.failed_logins.items()):
        if count:
            yield Finding(
                "failed-logins",
                "warning" if count >= MANY_FAILED_LOGINS else "info",
                instance,
                f"Logins to {instance} have failed since its Pod started",
                "Find the roles and addresses with `matriarch logs`. Correct those clients, or block them.",
                {"failedLogins": count},
            )


def _outdated_image(facts: SecurityFacts) -> Iterator[Finding]:
    name = facts.cluster["metadata"]["name"]
    pinned = facts.cluster["spec"].get("image")
    if pinned and pinned != facts.operator_image:
        yield Finding(
            "pinned-image",
            "info",
            name,
            f"{name} has its own image, so operator upgrades bring it no security fixes",
            "Rebuild the image for each minor release of PostgreSQL, or remove spec.image.",
            {"image": pinned, "operatorImage": facts.operator_image},
        )
    effective = status_of(facts.cluster).get("effective") or {}
    desired = pinned or facts.operator_image or effective.get("image")
    outdated_pods = [
        pod["metadata"]["name"]
        for pod in facts.pods
        if annotations_of(pod).get("matriarch.dev/image", desired) != desired
    ]
    if desired and outdated_pods:
        yield Finding(
            "outdated-image",
            "warning",
            name,
            f"Instances of {name} still run an earlier image",
            f"`matriarch status {name}` shows what the update waits for.",
            {"pods": ", ".join(sorted(outdated_pods)), "image": desired},
        )
