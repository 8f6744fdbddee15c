"""Create the Job of a run, and give it a superuser certificate and access to its report for as long as it runs."""

from __future__ import annotations

import base64
from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from matriarch.api.maintenance import MaintenanceRun
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.common.migration_paths import CREDENTIALS_FOLDER
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent, create_job
from matriarch.controller.jobs.template import job_template
from matriarch.controller.maintenance.gather import Gathered
from matriarch.controller.maintenance.monitor import read_free_bytes
from matriarch.decide.epoch_units import EpochUnit
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.tasks import of_kind
from matriarch.jobs.maintenance_spec import CLEANUP_CERTIFICATE, CLEANUP_KEY, MaintainTask
from matriarch.kube.client import Object
from matriarch.postgres.server_spec import ServerSpec
from matriarch.postgres.temporary_login import CLEANUP_LOGIN
from matriarch.resources import names
from matriarch.resources.jobs.job import JobTemplate, job, labels

OVERTIME = timedelta(minutes=10)
"""How long after the run's deadline Kubernetes stops the Job. The Job itself stops heavy work at the deadline."""
_RBAC = "rbac.authorization.k8s.io"


def job_tasks(tasks: Iterable[str]) -> tuple[str, ...]:
    return of_kind(tasks, "heavy", "security")


def owned(gathered: Gathered, kind: str, name: str, **body: object) -> Object:
    """Return an object that is deleted with the schedule at the latest."""
    schedule = gathered.schedule
    owner = {"apiVersion": schedule.api_version, "kind": schedule.kind, "name": schedule.metadata.name}
    metadata = {
        "name": name,
        "namespace": schedule.metadata.namespace,
        "labels": labels(schedule.spec.cluster, "maintain"),
        "ownerReferences": [{**owner, "uid": schedule.metadata.uid, "controller": True}],
    }
    return {"kind": kind, "metadata": metadata, **body}


async def start_job(env: Env, gathered: Gathered, run: MaintenanceRun) -> None:
    """Raises one of `lifecycle.REFUSALS` if an object is rejected."""
    cluster, name = gathered.cluster, gathered.run_name(run.number)
    seconds = round((datetime.fromisoformat(run.deadline) + OVERTIME - cluster.now).total_seconds())
    server = ServerSpec(hosts=(names.write_host(cluster.name, cluster.namespace),), user="postgres", prefer="primary")
    task = await _task(env, gathered, run)
    template = job_template(env, cluster, None, task, name=name, owner=gathered.found, server=server)
    # Kubernetes would turn `$$` in a table's name into `$`.
    template = replace(template, deadline=seconds, task=template.task.replace("$", "\\u0024"))
    rule = {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [name], "verbs": ["patch"]}
    account = {"kind": "ServiceAccount", "name": names.backup_account(cluster.name), "namespace": cluster.namespace}
    role = {"apiGroup": _RBAC, "kind": "Role", "name": name}
    await create_if_absent(env, owned(gathered, "ConfigMap", name))
    await create_if_absent(env, owned(gathered, "Role", name, rules=[rule]))
    await create_if_absent(env, owned(gathered, "RoleBinding", name, roleRef=role, subjects=[account]))
    if cluster.is_sqlite:
        await create_job(env, template)
        return
    await create_if_absent(env, owned(gathered, "Secret", name, data=await _certificate(env, gathered, seconds)))
    await create_job(env, replace(template, tls=name), partial(_with_application_secret, cluster=cluster.name))


async def revoke_access(env: Env, namespace: str, name: str) -> None:
    for kind in ("Secret", "RoleBinding", "Role"):
        await env.kube.delete(kind, namespace, name)


async def _task(env: Env, gathered: Gathered, run: MaintenanceRun) -> MaintainTask:
    spec, cluster = gathered.schedule.spec, gathered.cluster.cluster_object
    defaults = MaintainTask(tasks=(), deadline="")
    assert cluster is not None
    return MaintainTask(
        tasks=job_tasks(run.tasks),
        deadline=run.deadline,
        dry_run=bool(run.dry_run),
        cleanups=tuple(
            Cleanup(
                table=rule.table,
                column=rule.column,
                older_than_days=rule.older_than_days,
                schema=rule.table_schema,
                database=rule.database,
                task=rule.task or "cleanup",
                unit=EpochUnit(rule.unit) if rule.unit else None,
                time_zone=rule.time_zone,
            )
            for rule in spec.cleanup or ()
        ),
        batch_size=spec.batch_size or defaults.batch_size,
        max_lag_seconds=spec.max_lag_seconds or defaults.max_lag_seconds,
        delayed=tuple(each["instance"] for each in (cluster["spec"].get("replication") or {}).get("delayed") or ()),
        free_bytes=await read_free_bytes(env, cluster) if "reindex" in run.tasks else None,
        config_map=gathered.run_name(run.number),
    )


async def _certificate(env: Env, gathered: Gathered, seconds: int) -> dict[str, str]:
    cluster = gathered.cluster
    authority = await env.kube.get("Secret", cluster.namespace, names.authority(cluster.name))
    of_backups = await env.kube.get("Secret", cluster.namespace, names.backup_tls(cluster.name))
    signer = pki.Pair(pki.text(authority, "tls.crt"), pki.text(authority, "tls.key"))
    if not signer.key:
        raise Unavailable(f"cluster {cluster.name} has no CA yet")
    pair = pki.issue(signer, "postgres", (), cluster.now, timedelta(seconds=seconds), server=False)
    cleanup = pki.issue(signer, CLEANUP_LOGIN, (), cluster.now, timedelta(seconds=seconds), server=False)
    bundle = pki.text(of_backups, "ca.crt") or pki.text(authority, "ca.crt")  # The first has the CA of `spec.tls` too.
    files = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": bundle}
    files |= {CLEANUP_CERTIFICATE: cleanup.certificate, CLEANUP_KEY: cleanup.key}
    return {name: base64.b64encode(text.encode()).decode() for name, text in files.items()}


def _with_application_secret(template: JobTemplate, cluster: str) -> Object:
    """Build the Job with the application's login, which the clean-ups use."""
    manifest = job(template)
    pod, items = manifest["spec"]["template"]["spec"], [{"key": key, "path": key} for key in ("uri", "ca.crt")]
    secret = {"secretName": names.app_secret(cluster), "defaultMode": 0o440, "items": items}
    pod["volumes"].append({"name": "app", "secret": secret})
    pod["containers"][0]["volumeMounts"].append({"name": "app", "mountPath": CREDENTIALS_FOLDER})
    return manifest
