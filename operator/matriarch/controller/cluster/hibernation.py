"""Find the work that a cluster lets finish before it stops for hibernation or a major upgrade."""

from __future__ import annotations

from matriarch.controller.env import Env
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint

_NEED_THE_DATABASE = ("backup", "restore", "migrate")  # values of the label `matriarch.dev/job`


async def find_active_job(b: Blueprint, env: Env) -> str:
    """Return the Job that hibernation waits for, if the spec asks for hibernation."""
    return await find_job_using_database(b, env) if b.cluster.spec.hibernate else ""


async def find_job_using_database(b: Blueprint, env: Env) -> str:
    """Return `Job <name>` for an unfinished Job that uses the database, or an empty string."""
    for job in await env.kube.list("Job", b.namespace, {names.BACKUP_OF_LABEL: b.name}):
        holds = {c["type"] for c in (job.get("status") or {}).get("conditions") or () if c["status"] == "True"}
        if job["metadata"]["labels"].get("matriarch.dev/job") in _NEED_THE_DATABASE and not holds & {
            "Complete",
            "Failed",
        }:
            return f"Job {job['metadata']['name']}"
    return ""
