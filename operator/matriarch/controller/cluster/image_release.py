"""Find out which release the desired image has, for a cluster whose own image is too old.

An image's name proves nothing, so a Job asks the image. `decide/cluster/old_image.py` has the rule.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import clean_up, create_if_absent, read_job
from matriarch.controller.jobs.status import JobStatus
from matriarch.controller.jobs.template import placement_fields
from matriarch.decide.cluster.facts import Instance, NextImage
from matriarch.decide.cluster.old_image import too_old
from matriarch.decide.objects import annotations_of
from matriarch.decide.releases import Release, too_old_refusal
from matriarch.resources import names
from matriarch.resources.jobs.job import JobTemplate, job, job_name

_PURPOSE = "release"
# The images of all releases can run this. It leaves a Job's usual result.
_REPORT_VERSION = """
import json, matriarch
result = {"ok": True, "task": "release", "reason": "Completed", "message": matriarch.__version__}
with open("/dev/termination-log", "w") as log:
    json.dump(result, log)
"""


async def read_next_image(view: ClusterView, instances: Sequence[Instance], env: Env) -> NextImage | None:
    """Return what is known about the desired image, or None unless the cluster is too old."""
    if not too_old(instances):
        return None
    image = NextImage(view.blueprint.image)
    for instance in instances:
        if instance.pod is not None and instance.pod.image == image.name and instance.agent is not None:
            return replace(image, release=instance.agent.release)

    check = await _read_job(view, env)
    if check.job is None or annotations_of(check.manifest).get(names.IMAGE) != image.name:
        return image
    if check.report is not None:
        return replace(image, release=Release.parse(check.report.message))
    if check.active:
        return replace(image, problem=check.job.waiting)
    return replace(image, problem=f"Job {check.job.name} failed. Read its log, and delete it to try again.")


async def sync_check(view: ClusterView, env: Env) -> None:
    """Create the Job if its answer is needed, and delete one that is outdated. Raises one of REFUSALS."""
    image = view.facts.next_image
    if image is None and too_old_refusal(view.resource) is None:
        return
    check = await _read_job(view, env)
    if check.manifest is not None:
        is_current = image is not None and annotations_of(check.manifest).get(names.IMAGE) == image.name
        await clean_up(env, check, delete=not is_current)
    elif image is not None and image.release is None:
        manifest = job(_template(view, image.name))
        manifest["metadata"]["annotations"] = {names.IMAGE: image.name}
        await create_if_absent(env, manifest)


def _job_name(view: ClusterView) -> str:
    return job_name(view.blueprint.name, _PURPOSE, view.blueprint.cluster.metadata.uid, 1)


async def _read_job(view: ClusterView, env: Env) -> JobStatus:
    metadata = view.blueprint.cluster.metadata
    return await read_job(env, metadata.namespace, _job_name(view), metadata.uid, view.now)


def _template(view: ClusterView, image: str) -> JobTemplate:
    cluster = view.blueprint.cluster
    return JobTemplate(
        name=_job_name(view),
        namespace=cluster.metadata.namespace,
        cluster=cluster.name,
        owner=view.resource,
        image=image,
        task="{}",
        command=("python", "-c", _REPORT_VERSION),
        purpose=_PURPOSE,
        keep=True,
        **placement_fields(cluster, same_architecture=True),
    )
